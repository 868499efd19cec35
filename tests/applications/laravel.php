<?php
// Laravel: its cache with tags and locks, its job queue, and limits on how often and by how many something is done.
foreach (['Cache', 'Queue', 'Redis'] as $component) {
    require "Illuminate/$component/autoload.php";
}

use Illuminate\Cache\RedisStore;
use Illuminate\Cache\Repository;
use Illuminate\Container\Container;
use Illuminate\Contracts\Redis\LimiterTimeoutException;
use Illuminate\Queue\RedisQueue;
use Illuminate\Redis\RedisManager;

function check(bool $condition, string $text = 'not as expected'): void
{
    if (!$condition) {
        throw new Exception($text);
    }
}

class Sum
{
    public static array $done = [];

    public function fire($job, array $numbers): void
    {
        if (array_sum($numbers) === 0 && $job->attempts() < 2) {
            $job->release();
            return;
        }
        self::$done[] = array_sum($numbers);
        $job->delete();
    }
}

$app = new Container();
$server = ['host' => getenv('REDIS_HOST'), 'port' => getenv('REDIS_PORT'), 'database' => 0];
$redis = new RedisManager($app, 'phpredis', ['default' => $server]);

$cache = new Repository(new RedisStore($redis, 'shop:'));
$made = 0;
foreach (range(1, 3) as $time) {
    check($cache->remember('report', 60, function () use (&$made) { return 'report ' . ++$made; }) === 'report 1');
}
check($cache->putMany(['user:1' => 'Ann', 'user:2' => 'Bob'], 60));
check($cache->many(['user:1', 'user:2', 'user:3']) === ['user:1' => 'Ann', 'user:2' => 'Bob', 'user:3' => null]);
check($cache->add('once', 1, 60) && !$cache->add('once', 2, 60) && $cache->increment('once', 4) == 5);
$cache->tags(['people', 'authors'])->put('eve', 'Eve', 60);
check($cache->tags(['people', 'authors'])->get('eve') === 'Eve');
$cache->tags('authors')->flush();
check($cache->tags(['people', 'authors'])->get('eve') === null);
$lock = $cache->lock('import', 10);
check($lock->get() && !$cache->lock('import', 10)->get() && $lock->release() && $cache->lock('import', 10)->get());

$queue = new RedisQueue($redis, 'default', null, 60, 1);
$queue->setContainer($app);
foreach (range(1, 10) as $number) {
    $queue->push('Sum', [$number, 1]);
}
$queue->push('Sum', [0]);
// Laravel counts whole seconds, so a delay of 1 could end before the other jobs are done.
$queue->later(3, 'Sum', [50, 50]);
check($queue->size() === 12);
for ($end = microtime(true) + 10; $queue->size() > 0 && microtime(true) < $end;) {
    $job = $queue->pop();
    $job && $job->fire();
}
check(Sum::$done === [2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 0, 100]);

$run = fn ($limiter) => $limiter->block(0)->then(fn () => true, fn (LimiterTimeoutException $error) => false);
$mail = fn () => $run($redis->throttle('mails')->allow(2)->every(60));
check([$mail(), $mail(), $mail()] === [true, true, false]);
// Each place in a funnel is a key.
$report = fn () => $redis->funnel('report')->limit(2);
check($report()->then(fn () => $report()->then(fn () => $run($report()))) === false && $run($report()));
