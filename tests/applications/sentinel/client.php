<?php
// Predis, for run.py. Version 1 sends no password to Sentinels.

require 'Predis/Autoloader.php';
Predis\Autoloader::register();

$settings = json_decode($argv[1], true);
$sentinels = array_map(fn ($host) => "tcp://$host:{$settings['port']}?timeout=1", $settings['hosts']);
$options = ['replication' => 'sentinel', 'service' => 'mymaster', 'parameters' => $settings['login']];
$client = new Predis\Client($sentinels, $options);

while (($line = fgets(STDIN)) !== false) {
    while (true) {
        try {
            $client->sadd('lines', [$line]);
            echo $client->scard('lines'), ' ', trim($client->executeRaw(['CLIENT', 'INFO'])), "\n";
            break;
        } catch (Predis\PredisException $error) {
            fwrite(STDERR, $error->getMessage() . "\n");
            usleep(200000);
        }
    }
}
