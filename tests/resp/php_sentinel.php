<?php
// Counts through Predis's Sentinel mode until standard input ends. tests/harness/sentinel.rs has the arguments and output.
error_reporting(E_ALL & ~E_DEPRECATED);
require 'Predis/Autoloader.php';
Predis\Autoloader::register();

$key = $argv[1];
$settings = json_decode($argv[2], true);
$sentinels = array_map(fn ($port) => "tcp://127.0.0.1:$port?timeout=10", $settings['ports']);

// In Sentinel mode Predis does not retry INFO, so it goes to the connection itself. A peer that has just gone is not reported.
function report_peer($client)
{
    try {
        $info = $client->getConnection()->getMaster()->executeCommand(Predis\Command\RawCommand::create('INFO', 'server'));
    } catch (Predis\CommunicationException) {
        return;
    }
    preg_match('/henge_name:(\S+)/', $info, $name);
    echo "at $name[1]\n";
}

$count = 0;
do {
    // As in a web application, each request has a client of its own.
    $client = new Predis\Client($sentinels, ['replication' => 'sentinel', 'service' => $settings['name']]);
    try {
        $expected = $count + 1;
        $count = $client->incr($key);
        if ($count !== $expected) {
            echo "skipped\n";
        }
        report_peer($client);
    } catch (Predis\PredisException $error) {
        echo 'error ', get_class($error), ' ', $error->getMessage(), "\n";
    }
    $input = [STDIN];
    $none = null;
} while (!stream_select($input, $none, $none, 0, 20000));
