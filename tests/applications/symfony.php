<?php
// Symfony's tag-aware cache: it accepts the eviction policy, and its tags outlast a cache that is overwritten.
require 'Symfony/Component/Cache/autoload.php';

use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;

function check(bool $condition, string $text): void
{
    if (!$condition) {
        throw new Exception($text);
    }
}

$redis = RedisAdapter::createConnection(getenv('REDIS_URL'));
$cache = new RedisTagAwareAdapter($redis, 'shop');
$store = fn(string $key, string $tag) => $cache->save($cache->getItem($key)->set("value of $key")->tag($tag));

check($store('shoe', 'products') && $store('ann', 'users'), 'nothing is cached');
check($cache->getItem('shoe')->get() === 'value of shoe', 'the value differs');
check($cache->invalidateTags(['products']), 'the tag is not invalidated');
check(!$cache->hasItem('shoe') && $cache->hasItem('ann'), 'the wrong items are left');

system(getenv('OVERWRITE_CACHE'), $code);
check($code === 0, 'the cache was not overwritten');
check(!$cache->hasItem('ann'), 'the item was not evicted');
check(count($redis->keys('*users')) === 1, 'the set of the tag was evicted');
