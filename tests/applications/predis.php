<?php
// Predis: pipelines, transactions, own commands in Lua, sessions, publish and subscribe.
require 'Predis/Autoloader.php';
Predis\Autoloader::register();

function check(bool $condition, string $text = 'not as expected'): void
{
    if (!$condition) {
        throw new Exception($text);
    }
}

class AddUpTo extends Predis\Command\ScriptCommand
{
    public function getKeysCount()
    {
        return 1;
    }

    public function getScript()
    {
        return "local now = redis.call('INCRBY', KEYS[1], ARGV[1])
                if now > tonumber(ARGV[2]) then redis.call('SET', KEYS[1], ARGV[2]) return tonumber(ARGV[2]) end
                return now";
    }
}

$server = ['host' => getenv('REDIS_HOST'), 'port' => getenv('REDIS_PORT'), 'read_write_timeout' => 10];
$client = new Predis\Client($server);
$client->getProfile()->defineCommand('addupto', 'AddUpTo');
check($client->addupto('points', 7, 10) === 7 && $client->addupto('points', 7, 10) === 10);

$replies = $client->pipeline(function ($pipeline) {
    for ($number = 0; $number < 50; $number++) {
        $pipeline->set("user:$number", $number);
    }
});
check(count($replies) === 50);
check(count(iterator_to_array(new Predis\Collection\Iterator\Keyspace($client, 'user:*'), false)) === 50);
check($client->mget(['user:1', 'user:2', 'nobody']) === ['1', '2', null]);

$client->set('cart:items', 1);
$options = ['cas' => true, 'watch' => 'cart:items', 'retry' => 3];
$tries = 0;
$replies = $client->transaction($options, function ($transaction) use ($server, &$tries) {
    $items = $transaction->get('cart:items');
    if ($tries++ === 0) { // Somebody else is faster, once.
        (new Predis\Client($server))->set('cart:items', 5);
    }
    $transaction->multi();
    $transaction->set('cart:items', $items + 1);
    $transaction->get('cart:items');
});
check($tries === 2 && $replies[1] === '6');

ini_set('session.use_cookies', '0');
ini_set('session.cache_limiter', '');
(new Predis\Session\Handler($client, ['gc_maxlifetime' => 60]))->register();
foreach ([1, 2, 3] as $visits) {
    session_id('ann');
    session_start();
    $_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1;
    check($_SESSION['visits'] === $visits);
    session_write_close();
}

$subscriber = (new Predis\Client($server))->pubSubLoop();
$subscriber->subscribe('news');
foreach ($subscriber as $message) {
    if ($message->kind === 'subscribe') {
        check($client->publish('news', 'hello') === 1);
    } else {
        check($message->payload === 'hello');
        $subscriber->unsubscribe();
        break;
    }
}
