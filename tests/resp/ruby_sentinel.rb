# Counts through redis-rb's Sentinel mode until standard input ends. tests/harness/sentinel.rs has the arguments and output.
require "json"
require "openssl"
require "redis"

key = ARGV[0]
settings = JSON.parse(ARGV[1])
$stdout.sync = true

password = settings["token"]
tls = settings["ca"] ? { ssl: true, ssl_params: { ca_file: settings["ca"] } } : {}
sentinels = settings["ports"].map { |port| { host: "localhost", port: port, password: password } }
client = Redis.new(host: settings["name"], sentinels: sentinels, role: :master, password: password, **tls)

count = 0
until IO.select([$stdin], nil, nil, 0.002)
  begin
    expected = count + 1
    count = client.incr(key)
    puts "skipped" if count != expected
    puts "at #{client.info("server")["henge_name"]}"
  rescue Redis::BaseError => error
    puts "error #{error.class} #{error.message}"
  rescue Errno::ECONNRESET, OpenSSL::SSL::SSLError => error
    # redis-rb 4 does not wrap these if a server goes away during the TLS handshake, before any command has been sent.
    warn error.message
  end
end
