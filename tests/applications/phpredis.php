<?php
// phpredis: sessions with locks, so that two requests of one visitor do not overwrite each other; scripts, transactions.
ini_set('session.save_handler', 'redis');
ini_set('session.save_path', 'tcp://' . getenv('REDIS_HOST') . ':' . getenv('REDIS_PORT'));
ini_set('redis.session.locking_enabled', '1');
ini_set('redis.session.lock_wait_time', '5000');
ini_set('redis.session.lock_retries', '2000');
ini_set('session.use_cookies', '0');
ini_set('session.cache_limiter', '');

function check(bool $condition, string $text = 'not as expected'): void
{
    if (!$condition) {
        throw new Exception($text);
    }
}

function visit(string $id): int
{
    session_id($id);
    check(session_start(), 'the session could not be locked');
    $visits = $_SESSION['visits'] ?? 0;
    usleep(1000);
    $_SESSION['visits'] = $visits + 1;
    check(session_write_close());
    return $visits + 1;
}

if (isset($argv[1])) { // One of several requests at the same time.
    for ($times = 0; $times < 10; $times++) {
        visit($argv[1]);
    }
    exit;
}

check([visit('ann'), visit('ann'), visit('bob')] === [1, 2, 1]);
$requests = [];
for ($number = 0; $number < 4; $number++) {
    $requests[] = proc_open([PHP_BINARY, __FILE__, 'eve'], [], $pipes);
}
foreach ($requests as $request) {
    check(proc_close($request) === 0);
}
check(visit('eve') === 41, 'visits were lost');

$redis = new Redis();
$redis->connect(getenv('REDIS_HOST'), (int) getenv('REDIS_PORT'));
check($redis->mSet(['user:1' => 'Ann', 'user:2' => 'Bob', 'user:3' => 'Eve']));
check($redis->mGet(['user:1', 'user:2', 'user:3', 'user:4']) === ['Ann', 'Bob', 'Eve', false]);
check($redis->multi()->incr('page:hits')->hSet('page:info', 'title', 'News')->exec() === [1, 1]);
$redis->watch('page:hits');
$other = new Redis();
$other->connect(getenv('REDIS_HOST'), (int) getenv('REDIS_PORT'));
$other->incr('page:hits');
check($redis->multi()->set('page:hits', 0)->exec() === false, 'a watched key had changed');
check($redis->eval("return redis.call('INCRBY', KEYS[1], ARGV[1])", ['visits', 5], 1) === 5);
$found = [];
$cursor = null;
while (($keys = $redis->scan($cursor, 'user:*')) !== false) {
    array_push($found, ...$keys);
}
check(count(array_unique($found)) === 3);
