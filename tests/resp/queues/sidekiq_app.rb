# Sidekiq: a bulk push, a scheduled job, the retry and dead sets, and the heartbeat. run.py describes the environment and files.
require "sidekiq"
require "sidekiq/api"

FAULTS = ENV.fetch("QUEUE_MODE") == "faults"
CACHE = %w[cache prefix].include?(ENV.fetch("QUEUE_MODE"))
FLOOD = ENV.key?("QUEUE_FLOOD")
$stdout.sync = true

database = ENV.fetch("QUEUE_DATABASE")
peers = ENV.fetch("QUEUE_PORTS").split(",").map { |port| { host: "127.0.0.1", port: Integer(port) } }
redis = if FAULTS
          { url: "redis://mymaster/#{database}", sentinels: peers }
        else
          { url: "redis://127.0.0.1:#{peers.first[:port]}/#{database}" }
        end
Sidekiq.configure_server { |config| config.redis = redis }
Sidekiq.configure_client { |config| config.redis = FLOOD ? redis.merge(size: 10) : redis }

def record(file, job)
  File.write(file, "#{job}\n", mode: "a")
end

# The job called "retried" fails at its first attempt, and "dead" always fails.
class Work
  include Sidekiq::Worker

  def perform(job)
    raise "this job fails on purpose" if job == "dead"

    if job == "retried" && !File.exist?("attempted")
      record("attempted", job)
      raise "the first attempt fails on purpose"
    end
    record("performed", job)
  end
end

def enqueue
  Sidekiq::Client.push_bulk("class" => Work, "args" => (0...10).map { |number| [number] })
  Work.perform_in(1, "delayed")
  Work.perform_async("retried")
  Work.set(retry: 0).perform_async("dead")
  [*0...10, "delayed", "retried"].each { |job| record("acknowledged", job) }
end

def exercise
  enqueue

  # As with "Retry All" in the web interface. Sidekiq itself would wait for at least 15 s.
  until Sidekiq::Stats.new.processed == 14
    Sidekiq::RetrySet.new.retry_all
    sleep 0.5
  end
  raise "the dead set lacks its job" unless Sidekiq::DeadSet.new.map(&:args) == [["dead"]]
  raise "the worker is not listed" unless Sidekiq::ProcessSet.new.count == 1
end

def pause
  sleep 0.2
  sleep 0.2 while File.foreach("acknowledged").count - File.foreach("performed").count >= 20
end

def stream(first, step)
  (first..).step(step) do |job|
    Work.perform_async(job)
    record("acknowledged", job)
  rescue Redis::BaseError => error
    warn "job #{job}: #{error.inspect}"
  ensure
    pause unless FLOOD
  end
end

def produce
  threads = FLOOD ? 10 : 1
  Array.new(threads) { |first| Thread.new { stream(first, threads) } }.each(&:join)
end

(FAULTS || CACHE || FLOOD ? produce : exercise) unless Sidekiq.server?
