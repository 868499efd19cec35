-- Scripts, and the replies of redis-server 7.4.7 to them, which `scripts.py --record` writes. A script a line; indented lines
-- belong to the one above. Then follow its reply (--<), or those in RESP2 and RESP3 (--2< and --3<), without addresses (0x).
-- Before each script, these requests are sent:
--> FLUSHALL
--> SET {t}k v
--> HSET {t}h a 1
--> SADD {t}s m
--> ZADD {t}z 1.5 m
--> SET {t}n 10
--> RPUSH {t}l a b 1
return {map={a=1}}
--2< *2\r\n$1\r\na\r\n:1\r\n
--3< %1\r\n$1\r\na\r\n:1\r\n
return {set={x=true}}
--2< *1\r\n$1\r\nx\r\n
--3< ~1\r\n$1\r\nx\r\n
return {double=1.5}
--2< $3\r\n1.5\r\n
--3< ,1.5\r\n
return {big_number='123'}
--2< $3\r\n123\r\n
--3< (123\r\n
return {verbatim_string={format='txt',string='hi'}}
--2< $2\r\nhi\r\n
--3< =6\r\ntxt:hi\r\n
return {double=1/0}
--2< $3\r\ninf\r\n
--3< ,inf\r\n
return {double=-1/0}
--2< $4\r\n-inf\r\n
--3< ,-inf\r\n
return {double=0/0}
--2< $3\r\nnan\r\n
--3< ,nan\r\n
return {double=3}
--2< $1\r\n3\r\n
--3< ,3\r\n
return {double=0.1}
--2< $3\r\n0.1\r\n
--3< ,0.1\r\n
return {double=1e100}
--2< $6\r\n1e+100\r\n
--3< ,1e+100\r\n
return {double='1'}
--< *0\r\n
return true
--< :1\r\n
return false
--2< $-1\r\n
--3< _\r\n
return nil
--2< $-1\r\n
--3< _\r\n
redis.setresp(3) return true
--2< :1\r\n
--3< #t\r\n
redis.setresp(3) return false
--2< :0\r\n
--3< #f\r\n
redis.setresp(3) return nil
--2< $-1\r\n
--3< _\r\n
redis.setresp(3) return redis.call('zrange','{t}z',0,-1,'withscores')
--2< *1\r\n*2\r\n$1\r\nm\r\n$3\r\n1.5\r\n
--3< *1\r\n*2\r\n$1\r\nm\r\n,1.5\r\n
return redis.call('zrange','{t}z',0,-1,'withscores')
--< *2\r\n$1\r\nm\r\n$3\r\n1.5\r\n
redis.setresp(3) return redis.call('zscore','{t}z','m')
--2< $3\r\n1.5\r\n
--3< ,1.5\r\n
redis.setresp(3) return redis.call('get','{t}nokey')
--2< $-1\r\n
--3< _\r\n
return redis.call('get','{t}nokey')
--2< $-1\r\n
--3< _\r\n
redis.setresp(3) return redis.call('hgetall','{t}h')
--2< *2\r\n$1\r\na\r\n$1\r\n1\r\n
--3< %1\r\n$1\r\na\r\n$1\r\n1\r\n
redis.setresp(3) return redis.call('hgetall','{t}nokey')
--2< *0\r\n
--3< %0\r\n
redis.setresp(3) return redis.call('smembers','{t}s')
--2< *1\r\n$1\r\nm\r\n
--3< ~1\r\n$1\r\nm\r\n
redis.setresp(3) return redis.call('config','get','maxmemory')
--< -ERR This Redis command is not allowed from script script: 5281cda3a03a34f71b2fe386ee2b5be392f2c019, on @user_script:1.\r\n
redis.setresp(3) local t=redis.call('info','cluster') return type(t)..(type(t)=='table' and cjson.encode(t) or '')
--< $87\r\ntable{"verbatim_string":{"format":"txt","string":"# Cluster\\r\\ncluster_enabled:0\\r\\n"}}\r\n
redis.setresp(3) return {1,nil,2}
--< *1\r\n:1\r\n
redis.setresp(3) return {1,false,nil,2}
--2< *2\r\n:1\r\n:0\r\n
--3< *2\r\n:1\r\n#f\r\n
return {map={}}
--2< *0\r\n
--3< %0\r\n
return {ok='x',err='y z'}
--< -y z\r\n
return {err='y z',ok='x'}
--< -y z\r\n
return {map={a={set={b=true}}},double=2}
--2< $1\r\n2\r\n
--3< ,2\r\n
return redis.pcall('nosuch')
--< -ERR Unknown Redis command called from script\r\n
return {err='noprefix'}
--< -noprefix\r\n
return {err='-X dash'}
--< --X dash\r\n
return {err=''}
--< -\r\n
return {ok=''}
--< +\r\n
return redis.error_reply('')
--< -ERR \r\n
return redis.error_reply('-')
--< -ERR \r\n
return redis.status_reply('')
--< +\r\n
local r={} for _,v in ipairs({0.1,1e15,1e17,123456789012345678,1/3,3.0,-5,2^63,1e21}) do redis.call('set','{t}k',v) r[#r+1]=redis.call('get','{t}k') end return r
--< *9\r\n$3\r\n0.1\r\n$16\r\n1000000000000000\r\n$18\r\n100000000000000000\r\n$18\r\n123456789012345680\r\n$18\r\n0.3333333333333333\r\n$1\r\n3\r\n$2\r\n-5\r\n$19\r\n9223372036854776000\r\n$5\r\n1e+21\r\n
redis.call('set','{t}k',-0) return redis.call('get','{t}k')
--< $1\r\n0\r\n
local a=-0 return redis.call('lrange','{t}nolist',0,-1)
--< *0\r\n
cjson.encode=1 return 1
--< -ERR user_script:1: Attempt to modify a readonly table script: 3403d02168c4860075d65e5e98370199eeebefcf, on @user_script:1.\r\n
local r={} for k,v in pairs(struct) do r[#r+1]=k end table.sort(r) return table.concat(r,' ')
--< $16\r\npack size unpack\r\n
return {redis.sha1hex(''),redis.sha1hex('a\0b'),redis.sha1hex(1.0),redis.sha1hex(1e15)}
--< *4\r\n$40\r\nda39a3ee5e6b4b0d3255bfef95601890afd80709\r\n$40\r\n4a3dec2d1f8245280855c42db0ee4239f917fdb8\r\n$40\r\n356a192b7913b04c54574d18c28d46e6395428ab\r\n$40\r\n29649fb9b5a7f057fcfd4d03bc770039deb636be\r\n
return redis.sha1hex()
--< -ERR wrong number of arguments script: 3c7ce947ae74a835cc575b6ee87fb27503cb7ba4, on @user_script:1.\r\n
return redis.sha1hex('a','b')
--< -ERR wrong number of arguments script: edf6261c570172733db1a1733deb85dff3d07a94, on @user_script:1.\r\n
return redis.sha1hex(nil)
--< $40\r\nda39a3ee5e6b4b0d3255bfef95601890afd80709\r\n
return redis.status_reply('FINE')
--< +FINE\r\n
return redis.error_reply('MY_ERR text')
--< -MY_ERR text\r\n
return redis.error_reply('-MY_ERR text')
--< -MY_ERR text\r\n
return redis.error_reply('oops')
--< -ERR oops\r\n
return redis.error_reply('-oops')
--< -ERR oops\r\n
return redis.error_reply('MY err\r\nx')
--< -MY err  x\r\n
return redis.status_reply('a\r\nb')
--< +a  b\r\n
local t=redis.error_reply('A b') local r={} for k,v in pairs(t) do r[#r+1]=k..'='..tostring(v) end return r
--< *1\r\n$7\r\nerr=A b\r\n
return redis.error_reply()
--< -ERR wrong number or type of arguments\r\n
return redis.error_reply(12)
--< -ERR wrong number or type of arguments\r\n
return redis.status_reply(1,2)
--< -ERR wrong number or type of arguments\r\n
redis.call('set','{t}k','v') return redis.call('lpush','{t}k','v')
--< -WRONGTYPE Operation against a key holding the wrong kind of value script: 0dfee3bf654f6b6962b64f91ccee1ee36c42c2e6, on @user_script:1.\r\n
return redis.call('nosuch')
--< -ERR Unknown Redis command called from script script: 206396248e12c6e742fd7296250433c8d7343b74, on @user_script:1.\r\n
return redis.call('get')
--< -ERR Wrong number of args calling Redis command from script script: f187dee77f607f7cff00bbabc9df38507582c78d, on @user_script:1.\r\n
return redis.call()
--< -ERR Please specify at least one argument for this redis lib call script: 0a907e1429221a4d85516cab7fd219a82a9439d8, on @user_script:1.\r\n
return redis.call('get',{})
--< -ERR Lua redis lib command arguments must be strings or integers script: 4deb073a545207f215b56dcef5ca825f9f406808, on @user_script:1.\r\n
return redis.call('set','{t}k',true)
--< -ERR Lua redis lib command arguments must be strings or integers script: 800e45f8b0d3e3e3eda00e604bde1b38300acdcd, on @user_script:1.\r\n
return redis.call('subscribe','a')
--< -ERR This Redis command is not allowed from script script: fd4a0444fc6d87da49683765d56f05403bc78066, on @user_script:1.\r\n
return redis.call('multi')
--< -ERR This Redis command is not allowed from script script: c329a1a294be6bf95b44144f7502610661ae925a, on @user_script:1.\r\n
redis.call('set','{t}k',0.1) redis.call('rpush','{t}l2',1e15,1e17,123456789012345678,1/3,3.0,-0,1/0) local r={redis.call('get','{t}k'),unpack(redis.call('lrange','{t}l2',0,-1))} redis.call('del','{t}l2') return r
--< *8\r\n$3\r\n0.1\r\n$16\r\n1000000000000000\r\n$18\r\n100000000000000000\r\n$18\r\n123456789012345680\r\n$18\r\n0.3333333333333333\r\n$1\r\n3\r\n$1\r\n0\r\n$4\r\n-inf\r\n
local e=redis.pcall('lpush','{t}k','v') local r={} for k,v in pairs(e) do r[#r+1]=k..'='..tostring(v) end table.sort(r) return r
--< *2\r\n$69\r\nerr=WRONGTYPE Operation against a key holding the wrong kind of value\r\n$30\r\nignore_error_stats_update=true\r\n
local ok,e=pcall(redis.call,'lpush','{t}k','v') return {tostring(ok),type(e),type(e)=='table' and e.err or tostring(e)}
--< *3\r\n$5\r\nfalse\r\n$6\r\nstring\r\n$65\r\nWRONGTYPE Operation against a key holding the wrong kind of value\r\n
return redis.pcall('lpush','{t}k','v')
--< -WRONGTYPE Operation against a key holding the wrong kind of value\r\n
local a=1
    return redis.call('lpush','{t}k','v')
--< -WRONGTYPE Operation against a key holding the wrong kind of value script: 93658abf862230a06f06d8e0fb8bfdc31b645f2e, on @user_script:2.\r\n
error('boom')
--< -ERR user_script:1: boom script: 82903a0434f1503e152f89c03c9acd881a0e8150, on @user_script:1.\r\n
error({err='MY boom'})
--< -MY boom script: 4c2ee35ef37c857625d6ec6d812eab72377cfa97, on @user_script:1.\r\n
error('boom',0)
--< -ERR boom script: 8ed6bdaa91a78433c7127e0a0f1b142e932907c7, on @user_script:1.\r\n
error(12)
--< -ERR user_script:1: 12 script: 531d78cb0a3022f46aa8fcca247caa61d303b321, on @user_script:1.\r\n
return (
--< -ERR Error compiling script (new function): user_script:1: unexpected symbol near '<eof>'\r\n
x = = 1
--< -ERR Error compiling script (new function): user_script:1: unexpected symbol near '='\r\n
x=1
--< -ERR user_script:1: Attempt to modify a readonly table script: 7caf6056913504f0508c65faf2dc3f94ff65bcfd, on @user_script:1.\r\n
return x
--< -ERR user_script:1: Script attempted to access nonexistent global variable 'x' script: 03c387736bb5cc009ff35151572cee04677aa374, on @user_script:1.\r\n
local r={} for k in pairs(_G) do if k~='os' then r[#r+1]=k end end table.sort(r) return table.concat(r,' ')
--< $271\r\nARGV KEYS _G _VERSION __redis__err__handler assert bit cjson cmsgpack collectgarbage coroutine error gcinfo getmetatable ipairs load loadstring math next pairs pcall rawequal rawget rawset redis select setmetatable string struct table tonumber tostring type unpack xpcall\r\n
local r={} for k,v in pairs(redis) do r[#r+1]=k..((type(v)~='function') and ('='..(k:find('VERSION') and type(v) or tostring(v))) or '') end table.sort(r) return table.concat(r,' ')
--< $275\r\nLOG_DEBUG=0 LOG_NOTICE=2 LOG_VERBOSE=1 LOG_WARNING=3 REDIS_VERSION=string REDIS_VERSION_NUM=number REPL_ALL=3 REPL_AOF=1 REPL_NONE=0 REPL_REPLICA=2 REPL_SLAVE=2 acl_check_cmd breakpoint call debug error_reply log pcall replicate_commands set_repl setresp sha1hex status_reply\r\n
function f() return 1 end return f()
--< -ERR user_script:1: Attempt to modify a readonly table script: 344204e6dc28ac8c3a64dabb0905ea6ad7d76bb4, on @user_script:1.\r\n
_G.y=1 return 1
--< -ERR user_script:1: Attempt to modify a readonly table script: 9a2340638584a48bb9cfcf7e9541b480d4efddcb, on @user_script:1.\r\n
rawset(_G,'y',1) return 1
--< -ERR Attempt to modify a readonly table script: 84fd3491b2dbc7b2ae99b47e56b1846e762492ec, on @user_script:1.\r\n
setmetatable(_G,{}) return 1
--< -ERR Attempt to modify a readonly table script: 6697ba3c803a75f5d76ef489f8522bface4f8b4d, on @user_script:1.\r\n
return type(setfenv)..type(getfenv)..type(newproxy)..type(loadstring)..type(load)..type(dofile)..type(loadfile)..type(print)..type(collectgarbage)..type(rawset)..type(module)..type(require)..type(debug)..type(coroutine)
--< -ERR user_script:1: Script attempted to access nonexistent global variable 'setfenv' script: de39d7def2364e3334ff83a95ed890d6cb98d638, on @user_script:1.\r\n
redis.x=1 return 1
--< -ERR user_script:1: Attempt to modify a readonly table script: 86e40d50432ec23d57d8868191023e5cababeb88, on @user_script:1.\r\n
string.foo=1 return 1
--< -ERR user_script:1: Attempt to modify a readonly table script: 539a223a476d50d12d1877c2fe1b573d7aad00e3, on @user_script:1.\r\n
return print('x')
--< -ERR user_script:1: Script attempted to access nonexistent global variable 'print' script: 2f6def963b4a1f78d3d640304d016c097195dbc7, on @user_script:1.\r\n
return {table.getn({1,2,3}),table.maxn({[10]=1}),#{1,2,nil,4},table.getn({n=9})}
--< *4\r\n:3\r\n:10\r\n:4\r\n:0\r\n
return {select('#',unpack({1,2,3})),unpack({1,2,3},2),unpack({1,2,3},2,3)}
--< *4\r\n:3\r\n:2\r\n:2\r\n:3\r\n
return select('#',unpack({},1,7999))
--< -ERR user_script:1: too many results to unpack script: e8a8dcd2c8a552ff36228e93acbb50763023df66, on @user_script:1.\r\n
return select('#',unpack({},1,8001))
--< -ERR user_script:1: too many results to unpack script: 97b525a8bd81c83d5d444c7d6bbbb0d108d160b7, on @user_script:1.\r\n
return table.unpack({1})
--< -ERR user_script:1: attempt to call field 'unpack' (a nil value) script: 28b35d17e2d50c474a4c6b0e38e4cb5e174e683c, on @user_script:1.\r\n
return loadstring('return 1+1')()
--< :2\r\n
local f,e=loadstring(string.dump(function() return 7 end)) return {tostring(f~=nil and type(f)),tostring(e)}
--< *2\r\n$5\r\nfalse\r\n$53\r\n[string "\x1bLuaQ"]:1: unexpected symbol near 'char(27)'\r\n
local d=string.dump(function() return 7 end) local f,e=load(function() local x=d d=nil return x end) return {type(f),tostring(e)}
--< *2\r\n$3\r\nnil\r\n$43\r\n(load):1: unexpected symbol near 'char(27)'\r\n
return {type(bit32),type(table.pack),type(string.rep),tostring(math.pow and 1),tostring(loadstring and 1),type(math.mod),type(string.gfind),_VERSION}
--< -ERR user_script:1: Script attempted to access nonexistent global variable 'bit32' script: 91ddba752234820bd8a953218154f17a94dfefeb, on @user_script:1.\r\n
math.randomseed(7) return {tostring(math.random(1000)),tostring(math.random(1000)),tostring(math.random())}
--< *3\r\n$3\r\n267\r\n$3\r\n683\r\n$16\r\n0.26549059351231\r\n
return 3.99
--< :3\r\n
return -3.99
--< :-3\r\n
return {2^53,2^62,2^63,2^64,-2^63,1e300,1/0,-1/0,0/0}
--< *9\r\n:9007199254740992\r\n:4611686018427387904\r\n:-9223372036854775808\r\n:-9223372036854775808\r\n:-9223372036854775808\r\n:-9223372036854775808\r\n:-9223372036854775808\r\n:-9223372036854775808\r\n:-9223372036854775808\r\n
return {true,false,1}
--2< *3\r\n:1\r\n$-1\r\n:1\r\n
--3< *3\r\n:1\r\n_\r\n:1\r\n
return {1,2,nil,4}
--< *2\r\n:1\r\n:2\r\n
return {a=1}
--< *0\r\n
return {{ok='x'},{err='E y'},1}
--< *3\r\n+x\r\n-E y\r\n:1\r\n
return {err=1}
--< *0\r\n
return {ok=5}
--< *0\r\n
return {double=3.5}
--2< $3\r\n3.5\r\n
--3< ,3.5\r\n
return function() end
--2< $-1\r\n
--3< _\r\n
local a=1
--2< $-1\r\n
--3< _\r\n
redis.setresp(3) redis.call('del','{t}h','{t}s','{t}z') redis.call('hset','{t}h','a','1') redis.call('sadd','{t}s','m') redis.call('zadd','{t}z',1.5,'m') local t=redis.call('hgetall','{t}h') local r={} for k,v in pairs(t) do r[#r+1]=k..':'..type(v) end return {r,t}
--2< *2\r\n*1\r\n$9\r\nmap:table\r\n*2\r\n$1\r\na\r\n$1\r\n1\r\n
--3< *2\r\n*1\r\n$9\r\nmap:table\r\n%1\r\n$1\r\na\r\n$1\r\n1\r\n
redis.setresp(3) redis.call('del','{t}h','{t}s','{t}z') redis.call('hset','{t}h','a','1') redis.call('sadd','{t}s','m') redis.call('zadd','{t}z',1.5,'m') return redis.call('hgetall','{t}h')
--2< *2\r\n$1\r\na\r\n$1\r\n1\r\n
--3< %1\r\n$1\r\na\r\n$1\r\n1\r\n
redis.setresp(3) redis.call('del','{t}h','{t}s','{t}z') redis.call('hset','{t}h','a','1') redis.call('sadd','{t}s','m') redis.call('zadd','{t}z',1.5,'m') local t=redis.call('smembers','{t}s') return {cjson.encode(t),t}
--2< *2\r\n$18\r\n{"set":{"m":true}}\r\n*1\r\n$1\r\nm\r\n
--3< *2\r\n$18\r\n{"set":{"m":true}}\r\n~1\r\n$1\r\nm\r\n
redis.setresp(3) redis.call('del','{t}h','{t}s','{t}z') redis.call('hset','{t}h','a','1') redis.call('sadd','{t}s','m') redis.call('zadd','{t}z',1.5,'m') return redis.call('smembers','{t}s')
--2< *1\r\n$1\r\nm\r\n
--3< ~1\r\n$1\r\nm\r\n
redis.setresp(3) redis.call('del','{t}h','{t}s','{t}z') redis.call('hset','{t}h','a','1') redis.call('sadd','{t}s','m') redis.call('zadd','{t}z',1.5,'m') local t=redis.call('zscore','{t}z','m') return {type(t),cjson.encode(t),t}
--2< *3\r\n$5\r\ntable\r\n$14\r\n{"double":1.5}\r\n$3\r\n1.5\r\n
--3< *3\r\n$5\r\ntable\r\n$14\r\n{"double":1.5}\r\n,1.5\r\n
redis.setresp(3) redis.call('del','{t}h','{t}s','{t}z') redis.call('hset','{t}h','a','1') redis.call('sadd','{t}s','m') redis.call('zadd','{t}z',1.5,'m') return redis.call('zscore','{t}z','m')
--2< $3\r\n1.5\r\n
--3< ,1.5\r\n
local t=redis.call('zscore','{t}z','m') return {type(t),t}
--< *2\r\n$6\r\nstring\r\n$3\r\n1.5\r\n
redis.setresp(3) local t=redis.call('get','{t}nokey') return {type(t),tostring(t)}
--< *2\r\n$3\r\nnil\r\n$3\r\nnil\r\n
local t=redis.call('get','{t}nokey') return {type(t),tostring(t)}
--< *2\r\n$7\r\nboolean\r\n$5\r\nfalse\r\n
redis.setresp(3) local t=redis.call('mget','{t}nokey','{t}nokey2') return {#t,type(t[1])}
--< *2\r\n:0\r\n$3\r\nnil\r\n
redis.setresp(3) return {true,false}
--2< *2\r\n:1\r\n:0\r\n
--3< *2\r\n#t\r\n#f\r\n
return {true,false}
--2< *2\r\n:1\r\n$-1\r\n
--3< *2\r\n:1\r\n_\r\n
redis.setresp(3) local r={} for _,k in ipairs({'true','false','bignum','verbatim','double','map','set','attrib','null','integer','string'}) do local v=redis.call('debug','protocol',k) r[#r+1]=k..'='..type(v)..(type(v)=='table' and cjson.encode(v) or tostring(v)) end return r
--< -ERR This Redis command is not allowed from script script: 7c9fd09fc9abed14995679c68ea7a956b56924fe, on @user_script:1.\r\n
return {{map={a=1}},{set={x=true}},{double=1.5},{big_number='123'},{verbatim_string={format='txt',string='hi'}}}
--2< *5\r\n*2\r\n$1\r\na\r\n:1\r\n*1\r\n$1\r\nx\r\n$3\r\n1.5\r\n$3\r\n123\r\n$2\r\nhi\r\n
--3< *5\r\n%1\r\n$1\r\na\r\n:1\r\n~1\r\n$1\r\nx\r\n,1.5\r\n(123\r\n=6\r\ntxt:hi\r\n
return {{double=1/0},{double=-1/0},{double=0/0},{double=3},{double=0.1},{double=1e100},{double='1'}}
--2< *7\r\n$3\r\ninf\r\n$4\r\n-inf\r\n$3\r\nnan\r\n$1\r\n3\r\n$3\r\n0.1\r\n$6\r\n1e+100\r\n*0\r\n
--3< *7\r\n,inf\r\n,-inf\r\n,nan\r\n,3\r\n,0.1\r\n,1e+100\r\n*0\r\n
return {{double=1/0},{double=0/0},{double=3},{double=0.1},{double=1e100}}
--2< *5\r\n$3\r\ninf\r\n$3\r\nnan\r\n$1\r\n3\r\n$3\r\n0.1\r\n$6\r\n1e+100\r\n
--3< *5\r\n,inf\r\n,nan\r\n,3\r\n,0.1\r\n,1e+100\r\n
redis.setresp(4)
--< -ERR RESP version must be 2 or 3. script: 68e72e4d8a428b9f599dce492315f2455a425a82, on @user_script:1.\r\n
redis.setresp()
--< -ERR redis.setresp() requires one argument. script: 42aacaf580759e59c97e8b1974d08a62f960014f, on @user_script:1.\r\n
redis.setresp('3') return 1
--< :1\r\n
return {redis.LOG_DEBUG,redis.LOG_VERBOSE,redis.LOG_NOTICE,redis.LOG_WARNING}
--< *4\r\n:0\r\n:1\r\n:2\r\n:3\r\n
redis.log(9,'x')
--< -ERR Invalid log level. script: 89269ca5b1155c17a5032237a932c3af8cc29ac9, on @user_script:1.\r\n
redis.log(1)
--< -ERR redis.log() requires two arguments or more. script: 3f3f405a68f1629d40734c03d5bbba6b55824cf9, on @user_script:1.\r\n
redis.log('a','x')
--< -ERR First argument must be a number (log level). script: cde57614f21b661144557dec95c96b26e119068c, on @user_script:1.\r\n
return redis.log(redis.LOG_WARNING,'a','b',1,nil,2)
--2< $-1\r\n
--3< _\r\n
return {tostring(redis.breakpoint()),tostring(redis.debug('x'))}
--< -ERR user_script:1: bad argument #1 to 'tostring' (value expected) script: 54e4183f34504cee9ae5a05de9569491f54e6eac, on @user_script:1.\r\n
return {tostring(redis.replicate_commands()),tostring(redis.set_repl(redis.REPL_ALL)),redis.REPL_ALL,redis.REPL_AOF,redis.REPL_SLAVE,redis.REPL_REPLICA,redis.REPL_NONE}
--< -ERR user_script:1: bad argument #1 to 'tostring' (value expected) script: 9ffc99f3242d2476a24796d4509ff93d29f79ca8, on @user_script:1.\r\n
redis.set_repl(99)
--< -ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE. script: d771ce5945d8966ba7b2527e297070ef439fb0b8, on @user_script:1.\r\n
return {tostring(redis.acl_check_cmd('get','a')),tostring(redis.acl_check_cmd('set','a','b'))}
--< *2\r\n$4\r\ntrue\r\n$4\r\ntrue\r\n
return redis.acl_check_cmd('nosuch')
--< -ERR Invalid command passed to redis.acl_check_cmd() script: d2491587bab5149c93be0dce4426f7a06ba9e1a1, on @user_script:1.\r\n
return {type(redis.REDIS_VERSION),type(redis.REDIS_VERSION_NUM)}
--< *2\r\n$6\r\nstring\r\n$6\r\nnumber\r\n
#!lua foo=bar
    return 1
--< -ERR Unknown lua shebang option: foo=bar\r\n
#!lua flags=bad
    return 1
--< -ERR Unexpected flag in script shebang: bad\r\n
#!python
    return 1
--< -ERR Unexpected engine in script shebang: #!python\r\n
#!lua flags=no-writes
    return redis.call('set','{t}k',1)
--< -ERR Write commands are not allowed from read-only scripts. script: c665ed024bfc0186405748e6a1ac380b12696212, on @user_script:2.\r\n
#!lua
    return redis.call('lpush','{t}k',1)
--< -WRONGTYPE Operation against a key holding the wrong kind of value script: 145231195ff9e28ef128c9399fbd5eb4e664c5e0, on @user_script:2.\r\n
return {#KEYS,#ARGV,type(KEYS)}
--< *3\r\n:1\r\n:0\r\n$5\r\ntable\r\n
redis.call('set','{t}k','v') error('x')
--< -ERR user_script:1: x script: d1af76220f222ca9a83ec71b98b05fea4efa90f3, on @user_script:1.\r\n
redis.register_function('a',function() end)
--< -ERR user_script:1: attempt to call field 'register_function' (a nil value) script: 748fa766656c6d36cf9ca8fc15c5180524cfc257, on @user_script:1.\r\n
return string.format('%d',1e15)..' '..tostring(1e15)..' '..tostring(1e14)..' '..tostring(2^53)..' '..(1e15 ..'')
--< $53\r\n1000000000000000 1e+15 1e+14 9.007199254741e+15 1e+15\r\n
return {tonumber('0x10'),tonumber(' 5 '),tonumber('1e2'),tostring(tonumber('5x')),tostring(tonumber('0x'))}
--< *5\r\n:16\r\n:5\r\n:100\r\n$3\r\nnil\r\n$3\r\nnil\r\n
local function f() return 1+f() end return f()
--< -ERR user_script:1: stack overflow script: 8dac8411355853de2ec60a5b36a9ce2745404793, on @user_script:1.\r\n
local ok,e=pcall(function() return redis.call('lpush','{t}k','v') end) local ok2,e2=pcall(error,{err='X y'}) local ok3,e3=pcall(error,{a=1}) return {type(e),tostring(e),type(e2),tostring(e2),type(e3)}
--< *5\r\n$6\r\nstring\r\n$65\r\nWRONGTYPE Operation against a key holding the wrong kind of value\r\n$6\r\nstring\r\n$3\r\nX y\r\n$5\r\ntable\r\n
local ok,e=xpcall(function() return redis.call('lpush','{t}k','v') end,function(x) return type(x)..':'..(type(x)=='table' and x.err or tostring(x)) end) return tostring(e)
--< $71\r\ntable:WRONGTYPE Operation against a key holding the wrong kind of value\r\n
math.randomseed(7) return {math.random(100),math.random(100)}
--< *2\r\n:27\r\n:69\r\n
return {redis.sha1hex(nil), redis.sha1hex({})}
--< *2\r\n$40\r\nda39a3ee5e6b4b0d3255bfef95601890afd80709\r\n$40\r\nda39a3ee5e6b4b0d3255bfef95601890afd80709\r\n
local e=redis.pcall('lpush','{t}k','v') return e.err
--< $65\r\nWRONGTYPE Operation against a key holding the wrong kind of value\r\n
return {getmetatable(_G)~=nil, pcall(setmetatable,redis,{})}
--2< *3\r\n:1\r\n$-1\r\n$34\r\nAttempt to modify a readonly table\r\n
--3< *3\r\n:1\r\n_\r\n$34\r\nAttempt to modify a readonly table\r\n
redis.call('set','{t}k',1) redis.call('incr','{t}k') return redis.call('get','{t}k')
--< $1\r\n2\r\n
return {KEYS,ARGV}
--< *2\r\n*1\r\n$4\r\n{t}k\r\n*0\r\n
return redis.call('eval','return 1',0)
--< -ERR This Redis command is not allowed from script script: 595931feb16e9cba240a2e4c6a852627761118e3, on @user_script:1.\r\n
return redis.call('hset','{t}k','a',1)
--< -WRONGTYPE Operation against a key holding the wrong kind of value script: 6e703da4694b6c8c87e4c6172f83984fb05484ae, on @user_script:1.\r\n
return redis.pcall('get')
--< -ERR Wrong number of args calling Redis command from script\r\n
return redis.pcall()
--< -ERR Please specify at least one argument for this redis lib call\r\n
return redis.pcall('get',{})
--< -ERR Lua redis lib command arguments must be strings or integers\r\n
local t={} for i=1,9000 do t={t} end return t
local t={} for i=1,7900 do t={t} end return t
local t={} t.t=t return cjson.encode(t)
--< -ERR user_script:1: Cannot serialise, excessive nesting (1001) script: 430c40d63e6ce612463303c85d8ac6e12323b755, on @user_script:1.\r\n
return redis.call('set','{t}k','v','ex','x')
--< -ERR value is not an integer or out of range script: 38ec9c8eb46e4eccfb001d63c4621689d969e282, on @user_script:1.\r\n
return redis.call('SeT','{t}k','v')
--< +OK\r\n
return {redis.call('set','{t}k','v','get')}
--< *1\r\n$1\r\nv\r\n
return redis.call('type','{t}z')
--< +zset\r\n
return redis.call('mget','{t}k','{t}h','{t}nokey')
--2< *3\r\n$1\r\nv\r\n$-1\r\n$-1\r\n
--3< *3\r\n$1\r\nv\r\n_\r\n_\r\n
return redis.call('hmget','{t}h','a','b')
--2< *2\r\n$1\r\n1\r\n$-1\r\n
--3< *2\r\n$1\r\n1\r\n_\r\n
return redis.call('zrangebyscore','{t}z','-inf','inf','withscores')
--< *2\r\n$1\r\nm\r\n$3\r\n1.5\r\n
redis.setresp(3) return redis.call('zrangebyscore','{t}z','-inf','inf','withscores')
--2< *1\r\n*2\r\n$1\r\nm\r\n$3\r\n1.5\r\n
--3< *1\r\n*2\r\n$1\r\nm\r\n,1.5\r\n
redis.setresp(3) return redis.call('mget','{t}k','{t}h','{t}nokey')
--< *1\r\n$1\r\nv\r\n
redis.setresp(3) redis.setresp(2) return redis.call('hgetall','{t}h')
--< *2\r\n$1\r\na\r\n$1\r\n1\r\n
redis.setresp(3) return redis.call('exists','{t}h')
--< :1\r\n
redis.setresp(3) return {redis.call('hgetall','{t}h'),redis.call('smembers','{t}s'),false,redis.call('zscore','{t}z','m')}
--2< *4\r\n*2\r\n$1\r\na\r\n$1\r\n1\r\n*1\r\n$1\r\nm\r\n:0\r\n$3\r\n1.5\r\n
--3< *4\r\n%1\r\n$1\r\na\r\n$1\r\n1\r\n~1\r\n$1\r\nm\r\n#f\r\n,1.5\r\n
return redis.call('exec')
--< -ERR This Redis command is not allowed from script script: cfd06730c41ba24d30327b6d49d1ebf96a001298, on @user_script:1.\r\n
return redis.call('watch','{t}k')
--< -ERR This Redis command is not allowed from script script: fb1255b9780637bdd24328473cedce282bae72fd, on @user_script:1.\r\n
return redis.call('auth','x')
--< -ERR This Redis command is not allowed from script script: 77dd246f5853174bf6a07731bd82f21f06395120, on @user_script:1.\r\n
return redis.call('client','id')
--< -ERR This Redis command is not allowed from script script: 6b57691688c1a59f07a7665ec9d907a922123bf8, on @user_script:1.\r\n
return redis.call('client','list')
--< -ERR This Redis command is not allowed from script script: da2e3861a2b413fdb2f1d6c71aa3a61c2098f008, on @user_script:1.\r\n
return redis.call('script','load','return 1')
--< -ERR This Redis command is not allowed from script script: e884fdd1089d33f7e88d638d04f7355ac44786c2, on @user_script:1.\r\n
return redis.call('function','list')
--< -ERR This Redis command is not allowed from script script: b11690a77ce8d92f96187f0ab83077ef3b3de586, on @user_script:1.\r\n
return redis.call('shutdown')
--< -ERR This Redis command is not allowed from script script: efed7e6fbac55a79c47e5a9e6bd695e63e9dcada, on @user_script:1.\r\n
return redis.call('echo','a','b')
--< -ERR Wrong number of args calling Redis command from script script: 098b889947086b824ef376eafca3552898709c32, on @user_script:1.\r\n
return redis.call('ping')
--< +PONG\r\n
return redis.call('ping','x')
--< $1\r\nx\r\n
return redis.call('select',0)
--< +OK\r\n
return redis.call('publish','a','b')
--< :0\r\n
local a,b=redis.call('ping'),redis.pcall('nosuch') return {a.ok,b.err}
--< *2\r\n$4\r\nPONG\r\n$44\r\nERR Unknown Redis command called from script\r\n
assert(false)
--< -ERR user_script:1: assertion failed! script: 2878c2ae3cafd05c022d4f19e4b521d97df409a2, on @user_script:1.\r\n
assert(nil,'text')
--< -ERR user_script:1: text script: c8f9e1ea3aefc3d2ffae41d6617e87bb76772915, on @user_script:1.\r\n
assert(false,{err='X y'})
--< -ERR user_script:1: bad argument #2 to 'assert' (string expected, got table) script: 24db89030df86f45f0b6560d5957adda7b6cd13c, on @user_script:1.\r\n
error()
--< -ERR nil script: aca90d914519fdb9825352bdc0befb59f7c8510f, on @user_script:1.\r\n
error(nil)
--< -ERR nil script: c402aa49952c86c38f35fb311d54977d08f3bf01, on @user_script:1.\r\n
error({})
--< -ERR unknown error script: 367bf7fe449ba40e54d99d9086aa3c2164008136, on @user_script:1.\r\n
error({err=5})
--< -5 script: 58cfd935477cdbf9342fa1cc3ec8452b6a3ddc4b, on @user_script:1.\r\n
error({err='X y',source='elsewhere',line='7'})
--< -X y script: 52f2276253d17d73a5b52f78b73a8f5c6bc11db3, on @user_script:1.\r\n
error(redis.error_reply('A b'))
--< -A b script: bd25c0767f76e4b1266a65b468f4d1ba4e7e5a36, on @user_script:1.\r\n
return pcall(error)
--2< $-1\r\n
--3< _\r\n
return {pcall(error,{err='A b'})}
--2< *2\r\n$-1\r\n$3\r\nA b\r\n
--3< *2\r\n_\r\n$3\r\nA b\r\n
return {pcall(redis.call,'nosuch')}
--2< *2\r\n$-1\r\n$44\r\nERR Unknown Redis command called from script\r\n
--3< *2\r\n_\r\n$44\r\nERR Unknown Redis command called from script\r\n
return {xpcall(function() error('x') end,function(e) return 'h:'..e end)}
--2< *2\r\n$-1\r\n$18\r\nh:user_script:1: x\r\n
--3< *2\r\n_\r\n$18\r\nh:user_script:1: x\r\n
return {pcall(function() local t=nil; return t.x end)}
--2< *2\r\n$-1\r\n$55\r\nuser_script:1: attempt to index local 't' (a nil value)\r\n
--3< *2\r\n_\r\n$55\r\nuser_script:1: attempt to index local 't' (a nil value)\r\n
local t={} t.x.y=1
--< -ERR user_script:1: attempt to index field 'x' (a nil value) script: e729d5df0845af3c152d4f65b3c5cb1246627f81, on @user_script:1.\r\n
local f=nil f()
--< -ERR user_script:1: attempt to call local 'f' (a nil value) script: 96ccea6eac69fdefd54ca52344d2591c7e2e0bd3, on @user_script:1.\r\n
return 1 .. {}
--< -ERR user_script:1: attempt to concatenate a table value script: 56351ab0a275e1917da560e2e2b59dd478627719, on @user_script:1.\r\n
return {} < 1
--< -ERR user_script:1: attempt to compare table with number script: 79f883afa2da46e8e2aac69b52bb324a334b480f, on @user_script:1.\r\n
return #5
--< -ERR user_script:1: attempt to get length of a number value script: ffe83ca6101f6ad505d8608927f3d3b8a836e154, on @user_script:1.\r\n
for i=1,'x' do end
--< -ERR user_script:1: 'for' limit must be a number script: 163cb8f81c207e3864df64f1370aba060c0e49a1, on @user_script:1.\r\n
return string.rep('x',-1)
--< $0\r\n\r\n
return ('x'):bad()
--< -ERR user_script:1: attempt to call method 'bad' (a nil value) script: 60af801ca8aafcf91936a9a510ab2ceb6df30acc, on @user_script:1.\r\n
return string.char(256)
--< -ERR user_script:1: bad argument #1 to 'char' (invalid value) script: 3d9288df94e38fc1669acdaeb8b94be37e5c7bf8, on @user_script:1.\r\n
return {coroutine.resume(coroutine.create(function(a) local b=coroutine.yield(a+1) return b end),1)}
--< *2\r\n:1\r\n:2\r\n
local c=coroutine.wrap(function() error('in') end) return c()
--< -ERR user_script:1: user_script:1: in script: 6647afa1b4dc2f7353d11f0e2b86ce5a1328003c, on @user_script:1.\r\n
local c=coroutine.create(function() return redis.call('get','{t}k') end) return {coroutine.resume(c)}
--< *2\r\n:1\r\n$1\r\nv\r\n
return {type(string.dump),type(string.len),type(table.concat),type(math.huge)}
--< *4\r\n$8\r\nfunction\r\n$8\r\nfunction\r\n$8\r\nfunction\r\n$6\r\nnumber\r\n
local r={} for _,l in ipairs({'string','table','math','coroutine','bit','struct','cjson','cmsgpack'}) do local t={} for k in pairs(_G[l]) do t[#t+1]=k end table.sort(t) r[#r+1]=l..': '..table.concat(t,' ') end return r
--< *8\r\n$90\r\nstring: byte char dump find format gfind gmatch gsub len lower match rep reverse sub upper\r\n$64\r\ntable: concat foreach foreachi getn insert maxn remove setn sort\r\n$159\r\nmath: abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min mod modf pi pow rad random randomseed sin sinh sqrt tan tanh\r\n$50\r\ncoroutine: create resume running status wrap yield\r\n$71\r\nbit: arshift band bnot bor bswap bxor lshift rol ror rshift tobit tohex\r\n$24\r\nstruct: pack size unpack\r\n$187\r\ncjson: _NAME _VERSION decode decode_invalid_numbers decode_max_depth encode encode_invalid_numbers encode_keep_buffer encode_max_depth encode_number_precision encode_sparse_array new null\r\n$84\r\ncmsgpack: _COPYRIGHT _DESCRIPTION _NAME _VERSION pack unpack unpack_limit unpack_one\r\n
return tostring(_G.KEYS==KEYS)
--< $4\r\ntrue\r\n
KEYS=nil return 1
--< -ERR user_script:1: Attempt to modify a readonly table script: 86ef64a94ef139124ec3bdd04eeb83257e3123a1, on @user_script:1.\r\n
KEYS[1]='x' return KEYS
--< *1\r\n$1\r\nx\r\n
local t=setmetatable({},{__index=function(t,k) return k end}) return {t.x,t[1]}
--< *2\r\n$1\r\nx\r\n:1\r\n
return setmetatable({},{__index=function(t,k) if k<4 then return k end end})
--< *0\r\n
return setmetatable({ok='x'},{__tostring=function() return 'y' end})
--< +x\r\n
return setmetatable({},{__index={ok='x'}})
--< *0\r\n
return getmetatable('').__index==string
--< :1\r\n
getmetatable('').__index=nil return 1
--< -ERR user_script:1: Attempt to modify a readonly table script: 391cfa73011b73a4f2ac7b708820ce9c7e105ff5, on @user_script:1.\r\n
return rawget(_G,'redis')==redis
--< :1\r\n
return rawequal(_G,_G._G)
--< :1\r\n
return next({})
--2< $-1\r\n
--3< _\r\n
table.insert(_G,1)
--< -ERR Attempt to modify a readonly table script: 4e6d628a17d8f6dc0dd211620b73d57057e03e1f, on @user_script:1.\r\n
table.insert(string,'x')
--< -ERR Attempt to modify a readonly table script: 44f7117220e735d4d93b5c03f60a5cac74951e01, on @user_script:1.\r\n
return table.concat({1,2,{}},',')
--< -ERR user_script:1: invalid value (table) at index 3 in table for 'concat' script: 2fa339f01f935e23a74c3458be74c0591ebfab5b, on @user_script:1.\r\n
return loadstring('return x')()
--< -ERR [string "return x"]:1: Script attempted to access nonexistent global variable 'x' script: bc6c8f5739bc9265a1c05115a82d34f021d42f96, on return x:1.\r\n
return loadstring('x=1')()
--< -ERR [string "x=1"]:1: Attempt to modify a readonly table script: 0c14d5734b62d25f8e858e0229d5df5ab94f9eba, on x=1:1.\r\n
return loadstring('return ...')(5)
--< :5\r\n
return {loadstring('x x')}
--< *0\r\n
return {load(function() return nil end)}
--2< *1\r\n$-1\r\n
--3< *1\r\n_\r\n
return tostring(1e100)..tostring(-0)..tostring(1/0)..tostring(0/0)
--< $16\r\n1e+100-0-inf-nan\r\n
return {1e100,-1e100,'1e100',0.1,'x\0y'}
--< *5\r\n:-9223372036854775808\r\n:-9223372036854775808\r\n$5\r\n1e100\r\n:0\r\n$3\r\nx\x00y\r\n
return {{{{{{{}}}}}}}
--< *1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*0\r\n
return {1,{2,{3,nil,4}},'x'}
--< *3\r\n:1\r\n*2\r\n:2\r\n*1\r\n:3\r\n$1\r\nx\r\n
return {ok='a\r\nb'}
--< +a  b\r\n
return {err='a\r\nb'}
--< -a  b\r\n
return {err='a\0b'}
--< -a\r\n
return {big_number='1\r\n2'}
--2< $4\r\n1  2\r\n
--3< (1  2\r\n
return {verbatim_string={format='longer',string='x'}}
--2< $1\r\nx\r\n
--3< =5\r\nlon:x\r\n
return {verbatim_string={format='t',string='x'}}
--2< $1\r\nx\r\n
--3< =5\r\nt  :x\r\n
return {verbatim_string={format=1,string='x'}}
--< *0\r\n
return {verbatim_string='x'}
--< *0\r\n
return {map={a=1},set={b=true}}
--2< *2\r\n$1\r\na\r\n:1\r\n
--3< %1\r\n$1\r\na\r\n:1\r\n
return {map=1,set={b=true}}
--2< *1\r\n$1\r\nb\r\n
--3< ~1\r\n$1\r\nb\r\n
return {set={}}
--2< *0\r\n
--3< ~0\r\n
return {map={[1]={map={[2]=3}}}}
--2< *2\r\n:1\r\n*2\r\n:2\r\n:3\r\n
--3< %1\r\n:1\r\n%1\r\n:2\r\n:3\r\n
return {double=1,1,2}
--2< $1\r\n1\r\n
--3< ,1\r\n
return {set={[{}]=true}}
--2< *1\r\n*0\r\n
--3< ~1\r\n*0\r\n
return {map={x={err='E y'}}}
--2< *2\r\n$1\r\nx\r\n-E y\r\n
--3< %1\r\n$1\r\nx\r\n-E y\r\n
return redis.sha1hex('x',nil)
--< -ERR wrong number of arguments script: 9e2b177942245757fd646d8ae47bc751f8872a67, on @user_script:1.\r\n
return redis.status_reply({})
--< -ERR wrong number or type of arguments\r\n
return redis.status_reply(nil)
--< -ERR wrong number or type of arguments\r\n
return redis.error_reply('A  b ')
--< -A  b \r\n
return redis.error_reply('- a')
--< - a\r\n
return redis.error_reply('--a b')
--< --a b\r\n
return {cjson.encode(0.1),cjson.encode(1/3),cjson.encode(100000000000000),cjson.encode(999999999999999),cjson.encode(1e15),cjson.encode(123456789012345678),cjson.encode(-0),cjson.encode(1e-7),cjson.encode(3.0),cjson.encode(0.1+0.2),cjson.encode(1e300)}
--< *11\r\n$3\r\n0.1\r\n$16\r\n0.33333333333333\r\n$5\r\n1e+14\r\n$5\r\n1e+15\r\n$5\r\n1e+15\r\n$19\r\n1.2345678901235e+17\r\n$2\r\n-0\r\n$5\r\n1e-07\r\n$1\r\n3\r\n$3\r\n0.3\r\n$6\r\n1e+300\r\n
cjson.encode_number_precision(17) local r={cjson.encode(0.1),cjson.encode(2^53)} cjson.encode_number_precision(14) return r
--< -ERR user_script:1: bad argument #1 to 'encode_number_precision' (expected integer between 1 and 14) script: 1076b92bc2fcc94a67872fc684819c9036e38b85, on @user_script:1.\r\n
local r={} for _,s in ipairs({'[nan]','[Infinity]','[-inf]','[0x1F]','[01]','[+1]','[.5]','[1.]','[1e5]'}) do local ok,v=pcall(cjson.decode,s) r[#r+1]=s..' '..tostring(ok and tostring(v[1]) or v) end return r
--< *9\r\n$9\r\n[nan] nan\r\n$14\r\n[Infinity] inf\r\n$11\r\n[-inf] -inf\r\n$9\r\n[0x1F] 31\r\n$6\r\n[01] 1\r\n$6\r\n[+1] 1\r\n$58\r\n[.5] Expected value but found invalid token at character 2\r\n$6\r\n[1.] 1\r\n$12\r\n[1e5] 100000\r\n
local v=cjson.decode('[12345678901234567890,9007199254740993,1.0,1e2]') return {tostring(v[1]),tostring(v[2]),tostring(v[3]),tostring(v[4]), v[1], v[2]}
--< *6\r\n$19\r\n1.2345678901235e+19\r\n$18\r\n9.007199254741e+15\r\n$1\r\n1\r\n$3\r\n100\r\n:-9223372036854775808\r\n:9007199254740992\r\n
local v=cjson.decode('{"a":null,"b":[1,null,3]}') return {tostring(v.a),type(v.a),tostring(v.a==cjson.null),tostring(v.a==nil),#v.b,cjson.encode(v.b),tostring(cjson.null and 1 or 2)}
--< *7\r\n$15\r\nuserdata: (nil)\r\n$8\r\nuserdata\r\n$4\r\ntrue\r\n$5\r\nfalse\r\n:3\r\n$10\r\n[1,null,3]\r\n$1\r\n1\r\n
return cjson.encode({a=print or function() end})
--< -ERR user_script:1: Script attempted to access nonexistent global variable 'print' script: 3e87196c0b636953574e8b0b77a4b6113e4f6d0c, on @user_script:1.\r\n
local r={} for _,s in ipairs({'','{','[1,]','{"a" 1}','{a:1}','tru','[1 2]','"a','1 2','{"a":1}x','["\t"]', '\'a\''}) do local ok,e=pcall(cjson.decode,s) r[#r+1]=s..' => '..tostring(ok)..' '..tostring(e) end return r
--< *12\r\n$55\r\n => false Expected value but found T_END at character 1\r\n$68\r\n{ => false Expected object key string but found T_END at character 2\r\n$63\r\n[1,] => false Expected value but found T_ARR_END at character 4\r\n$65\r\n{"a" 1} => false Expected colon but found T_NUMBER at character 6\r\n$80\r\n{a:1} => false Expected object key string but found invalid token at character 2\r\n$66\r\ntru => false Expected value but found invalid token at character 1\r\n$76\r\n[1 2] => false Expected comma or array end but found T_NUMBER at character 4\r\n$76\r\n"a => false Expected value but found unexpected end of string at character 3\r\n$63\r\n1 2 => false Expected the end but found T_NUMBER at character 3\r\n$73\r\n{"a":1}x => false Expected the end but found invalid token at character 8\r\n$35\r\n["\x09"] => true table: 0x\r\n$66\r\n'a' => false Expected value but found invalid token at character 1\r\n
local r={} for _,s in ipairs({'\202\63\128\0\0','\207\255\255\255\255\255\255\255\255','\211\255\255\255\255\255\255\255\254','\196\1x','\199\1\5x'}) do local ok,v=pcall(cmsgpack.unpack,s) r[#r+1]=tostring(v) end return r
--< *5\r\n$1\r\n1\r\n$2\r\n-1\r\n$2\r\n-2\r\n$25\r\nBad data format in input.\r\n$25\r\nBad data format in input.\r\n
local v=cjson.decode('{"1":"x"}') return {tostring(v[1]),tostring(v['1']),cjson.encode(v)}
--< *3\r\n$3\r\nnil\r\n$1\r\nx\r\n$9\r\n{"1":"x"}\r\n
return {cjson._NAME,cjson._VERSION}
--< *2\r\n$5\r\ncjson\r\n$5\r\n2.1.0\r\n
local n=cjson.new() n.encode_invalid_numbers(true) return {n.encode(0/0),n.encode(1/0), tostring(pcall(cjson.encode,0/0))}
--< *3\r\n$3\r\nnan\r\n$3\r\ninf\r\n$5\r\nfalse\r\n
return {tostring(cjson.encode_sparse_array()), select('#',cjson.encode_sparse_array())}
--< *2\r\n$5\r\nfalse\r\n:3\r\n
return {cjson.encode_max_depth(),cjson.decode_max_depth(),cjson.encode_number_precision(),tostring(cjson.encode_keep_buffer()),tostring(cjson.encode_invalid_numbers()),tostring(cjson.decode_invalid_numbers())}
--< *6\r\n:1000\r\n:1000\r\n:14\r\n$4\r\ntrue\r\n$5\r\nfalse\r\n$4\r\ntrue\r\n
cjson.decode_array_with_array_mt(true) local r=cjson.encode(cjson.decode('[]')) cjson.decode_array_with_array_mt(false) return r
--< -ERR user_script:1: attempt to call field 'decode_array_with_array_mt' (a nil value) script: 9534aeabe54ef784a1f7fa10002d2ea2e4815f26, on @user_script:1.\r\n
return {cjson.encode('a'),cjson.encode(5),cjson.encode(true),cjson.encode(cjson.null)}
--< *4\r\n$3\r\n"a"\r\n$1\r\n5\r\n$4\r\ntrue\r\n$4\r\nnull\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end local r={} for _,v in ipairs({0,127,128,255,256,65535,65536,4294967295,4294967296,-1,-32,-33,-128,-129,-32768,-32769,-2147483648,-2147483649,2^53,2^62}) do r[#r+1]=h(cmsgpack.pack(v)) end return r
--< *20\r\n$2\r\n00\r\n$2\r\n7f\r\n$4\r\ncc80\r\n$4\r\nccff\r\n$6\r\ncd0100\r\n$6\r\ncdffff\r\n$10\r\nce00010000\r\n$10\r\nceffffffff\r\n$18\r\ncf0000000100000000\r\n$2\r\nff\r\n$2\r\ne0\r\n$4\r\nd0df\r\n$4\r\nd080\r\n$6\r\nd1ff7f\r\n$6\r\nd18000\r\n$10\r\nd2ffff7fff\r\n$10\r\nd280000000\r\n$18\r\nd3ffffffff7fffffff\r\n$18\r\ncf0020000000000000\r\n$18\r\ncf4000000000000000\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end return {h(cmsgpack.pack(1.5)),h(cmsgpack.pack(0.1)),h(cmsgpack.pack(1/0)),h(cmsgpack.pack(0/0)),h(cmsgpack.pack(-0)),h(cmsgpack.pack(2^63)),h(cmsgpack.pack(2^64)),h(cmsgpack.pack(-2^63)),h(cmsgpack.pack(1e300)),h(cmsgpack.pack(16777217.5))}
--< *10\r\n$10\r\nca3fc00000\r\n$18\r\ncb3fb999999999999a\r\n$10\r\nca7f800000\r\n$18\r\ncbfff8000000000000\r\n$2\r\n00\r\n$10\r\nca5f000000\r\n$10\r\nca5f800000\r\n$18\r\nd38000000000000000\r\n$18\r\ncb7e37e43c8800759c\r\n$18\r\ncb4170000018000000\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end local s=cmsgpack.pack(1,'a',nil,true,{1,2}) return {h(s), select('#',cmsgpack.unpack(s))}
--< *2\r\n$16\r\n01a161c0c3920102\r\n:5\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end return {h(cmsgpack.pack({})),h(cmsgpack.pack({1,2,3})),h(cmsgpack.pack({a=1})),h(cmsgpack.pack({[1]=1,[3]=3})),h(cmsgpack.pack({[0]=1})),h(cmsgpack.pack({1,nil,3})),h(cmsgpack.pack({1,2,x=1}))}
--< *7\r\n$2\r\n90\r\n$8\r\n93010203\r\n$8\r\n81a16101\r\n$10\r\n8201010303\r\n$6\r\n810001\r\n$10\r\n8201010303\r\n$16\r\n8301010202a17801\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end return {h(cmsgpack.pack('a')),h(cmsgpack.pack('')),h(cmsgpack.pack(string.rep('x',32))):sub(1,8),h(cmsgpack.pack(string.rep('x',31))):sub(1,4),h(cmsgpack.pack(string.rep('x',256))):sub(1,8),h(cmsgpack.pack(string.rep('x',65536))):sub(1,12),h(cmsgpack.pack('\255'))}
--< *7\r\n$4\r\na161\r\n$2\r\na0\r\n$8\r\nd9207878\r\n$4\r\nbf78\r\n$8\r\nda010078\r\n$12\r\ndb0001000078\r\n$4\r\na1ff\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end return {h(cmsgpack.pack(function() end)),h(cmsgpack.pack(cjson.null)), h(cmsgpack.pack(nil))}
--< *3\r\n$2\r\nc0\r\n$2\r\nc0\r\n$2\r\nc0\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end local function n(d) local t={} for i=2,d do t={t} end return t end local r={} for _,d in ipairs({15,16,17,18,20}) do r[#r+1]=d..':'..h(cmsgpack.pack(n(d))) end return r
--< *5\r\n$33\r\n15:919191919191919191919191919190\r\n$35\r\n16:91919191919191919191919191919190\r\n$37\r\n17:91919191919191919191919191919191c0\r\n$37\r\n18:91919191919191919191919191919191c0\r\n$37\r\n20:91919191919191919191919191919191c0\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end local a,b,c,d=cmsgpack.unpack('\202\63\128\0\0\207\255\255\255\255\255\255\255\255\211\255\255\255\255\255\255\255\255\196\1x') return {tostring(a),tostring(b),tostring(c),tostring(d)}
--< -ERR user_script:1: Bad data format in input. script: c885d9e892b5dd83fbd0bf71b6508a11b475a317, on @user_script:1.\r\n
local r={} for _,s in ipairs({'','\193','\146\1','\162a','\212\1\2'}) do local p={pcall(cmsgpack.unpack,s)} r[#r+1]=#p..' '..tostring(p[1])..' '..tostring(p[2]) end return r
--< *5\r\n$10\r\n1 true nil\r\n$33\r\n2 false Bad data format in input.\r\n$31\r\n2 false Missing bytes in input.\r\n$31\r\n2 false Missing bytes in input.\r\n$33\r\n2 false Bad data format in input.\r\n
local s=cmsgpack.pack(1,2,3) local o,v=cmsgpack.unpack_one(s) local o2,v2,v3=cmsgpack.unpack_limit(s,2,o) local e=cmsgpack.unpack_one(s,2) return {o,v,o2,v2,v3,e}
--< *6\r\n:1\r\n:1\r\n:-1\r\n:2\r\n:3\r\n:-1\r\n
local t=cmsgpack.unpack('\147\1\192\3') return {#t,tostring(t[2]),tostring(t[3])}
--< *3\r\n:1\r\n$3\r\nnil\r\n$1\r\n3\r\n
local r={} for k,v in pairs(cmsgpack) do r[#r+1]=k..'='..tostring(type(v)=='function' and 'fn' or v) end table.sort(r) return r
--< *8\r\n$51\r\n_COPYRIGHT=Copyright (C) 2012, Salvatore Sanfilippo\r\n$49\r\n_DESCRIPTION=MessagePack C implementation for Lua\r\n$14\r\n_NAME=cmsgpack\r\n$27\r\n_VERSION=lua-cmsgpack 0.4.0\r\n$7\r\npack=fn\r\n$9\r\nunpack=fn\r\n$15\r\nunpack_limit=fn\r\n$13\r\nunpack_one=fn\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end return {h(struct.pack('>I2',258)),h(struct.pack('<I2',258)),h(struct.pack('I4',1)),h(struct.pack('b',-1)),h(struct.pack('B',300)),h(struct.pack('>h',-2)),h(struct.pack('l',1)),h(struct.pack('i',1)),h(struct.pack('>d',1.5)),h(struct.pack('>f',1.5)),h(struct.pack('T',1)),h(struct.pack('L',2^53))}
--< *12\r\n$4\r\n0102\r\n$4\r\n0201\r\n$8\r\n01000000\r\n$2\r\nff\r\n$2\r\n2c\r\n$4\r\nfffe\r\n$16\r\n0100000000000000\r\n$8\r\n01000000\r\n$16\r\n3ff8000000000000\r\n$8\r\n3fc00000\r\n$16\r\n0100000000000000\r\n$16\r\n0000000000002000\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end return {h(struct.pack('bi',1,2)),h(struct.pack('!bi',1,2)),h(struct.pack('!4bd',1,2)),h(struct.pack('!8bd',1,2)),h(struct.pack('!2bi',1,2)),h(struct.pack('bxxb',1,2)),struct.size('!bi'),struct.size('bi'),struct.size('!8bd')}
--< *9\r\n$10\r\n0102000000\r\n$16\r\n0100000002000000\r\n$24\r\n010000000000000000000040\r\n$32\r\n01000000000000000000000000000040\r\n$12\r\n010002000000\r\n$8\r\n01000002\r\n:8\r\n:5\r\n:16\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end return {h(struct.pack('s','ab')),h(struct.pack('c0','ab')),h(struct.pack('c1','ab')),h(struct.pack('Bc0',2,'ab')),struct.unpack('Bc0','\3abcd')}
--< *6\r\n$6\r\n616200\r\n$4\r\n6162\r\n$2\r\n61\r\n$6\r\n026162\r\n$3\r\nabc\r\n:5\r\n
return {struct.unpack('<I2I2','\1\0\2\0')}
--< *3\r\n:1\r\n:2\r\n:5\r\n
return {struct.unpack('<I2','\1\0\2\0',3)}
--< *2\r\n:2\r\n:5\r\n
local function e(...) local p={pcall(...)} return tostring(p[2]) end return {e(struct.unpack,'I4','ab'),e(struct.pack,'z',1),e(struct.pack,'I33',1),e(struct.pack,'!3i',1),e(struct.size,'s'),e(struct.size,'c0'),e(struct.unpack,'s','ab'),e(struct.unpack,'c0','ab'),e(struct.pack,'I4'),e(struct.unpack,'I4','abcd',0),e(struct.unpack,'I4','abcd',10), e(struct.pack,'I2147483648',1)}
--< *12\r\n$46\r\nbad argument #2 to '?' (data string too short)\r\n$50\r\nbad argument #1 to '?' (invalid format option 'z')\r\n$43\r\nintegral size 33 is larger than limit of 32\r\n$31\r\nalignment 3 is not a power of 2\r\n$53\r\nbad argument #1 to '?' (option 's' has no fixed size)\r\n$54\r\nbad argument #1 to '?' (option 'c0' has no fixed size)\r\n$25\r\nunfinished string in data\r\n$33\r\nformat 'c0' needs a previous size\r\n$49\r\nbad argument #2 to '?' (number expected, got nil)\r\n$52\r\nbad argument #3 to '?' (offset must be 1 or greater)\r\n$46\r\nbad argument #2 to '?' (data string too short)\r\n$22\r\nintegral size overflow\r\n
local function h(s) return (s:gsub('.',function(c) return string.format('%02x',c:byte()) end)) end return {h(struct.pack('>I8',2^53+0)),h(struct.pack('>i8',-1)),tostring(struct.unpack('>i8',string.rep('\255',8))),tostring(struct.unpack('>I8',string.rep('\255',8))),tostring(struct.unpack('>I3','\1\2\3')),tostring(struct.unpack('>i3','\255\255\255')), h(struct.pack('>I16',1)), h(struct.pack('>I4',-1)), h(struct.pack('>I2',3.7)), h(struct.pack('>I4',1e20))}
--< *10\r\n$16\r\n0020000000000000\r\n$16\r\nffffffffffffffff\r\n$2\r\n-1\r\n$18\r\n1.844674407371e+19\r\n$5\r\n66051\r\n$2\r\n-1\r\n$32\r\n00000000000000000000000000000001\r\n$8\r\nffffffff\r\n$4\r\n0003\r\n$8\r\n00000000\r\n
return {bit.tobit(0xffffffff),bit.tobit(4294967296),bit.tobit(2^31),bit.tobit(2^33+5),bit.tobit(-1),bit.tobit(1.5),bit.tobit(2.5),bit.tobit(-1.5),bit.tobit(0.5),bit.tobit(2^52),bit.tobit(2^53+2),bit.tobit(1e15),bit.tobit(1e17),bit.tobit(1e300)}
--< *14\r\n:-1\r\n:0\r\n:-2147483648\r\n:5\r\n:-1\r\n:2\r\n:2\r\n:-2\r\n:0\r\n:0\r\n:1\r\n:-1530494976\r\n:-2049400832\r\n:-2013235812\r\n
return {bit.tobit(0/0),bit.tobit(1/0)}
--< *2\r\n:0\r\n:0\r\n
return {bit.band(-1,0xff),bit.bor(1,2,4,8),bit.bxor(0xffffffff,1),bit.bnot(0),bit.lshift(1,31),bit.lshift(1,32),bit.lshift(1,33),bit.rshift(-1,1),bit.rshift(-256,8),bit.arshift(-256,8),bit.rol(0x12345678,12),bit.ror(0x12345678,12),bit.bswap(0x12345678),bit.lshift(1,-1)}
--< *14\r\n:255\r\n:15\r\n:-2\r\n:-1\r\n:-2147483648\r\n:1\r\n:2\r\n:2147483647\r\n:16777215\r\n:-1\r\n:1164411171\r\n:1736516421\r\n:2018915346\r\n:-2147483648\r\n
return {bit.tohex(1),bit.tohex(-1),bit.tohex(255,4),bit.tohex(255,-4),bit.tohex(255,0),bit.tohex(0xabcdef12,-8),bit.tohex(1,20)}
--< *7\r\n$8\r\n00000001\r\n$8\r\nffffffff\r\n$4\r\n00ff\r\n$4\r\n00FF\r\n$0\r\n\r\n$8\r\nABCDEF12\r\n$8\r\n00000001\r\n
local function e(...) local p={pcall(...)} return tostring(p[2]) end return {e(bit.band),e(bit.band,'x'),e(bit.band,'15',3),e(bit.bnot),e(bit.band,{}),e(bit.lshift,1)}
--< *6\r\n$54\r\nbad argument #1 to '?' (number expected, got no value)\r\n$52\r\nbad argument #1 to '?' (number expected, got string)\r\n$1\r\n3\r\n$54\r\nbad argument #1 to '?' (number expected, got no value)\r\n$51\r\nbad argument #1 to '?' (number expected, got table)\r\n$54\r\nbad argument #2 to '?' (number expected, got no value)\r\n
return redis.call('subscribe','{t}a')
--< -ERR This Redis command is not allowed from script script: 9abce6fd7cd2000b4e2a6354571f1a179e4c446c, on @user_script:1.\r\n
cjson.encode_sparse_array(true) local r=cjson.encode({[1]=1,[1000]=2}) cjson.encode_sparse_array(false,2,10) return r
--< $16\r\n{"1":1,"1000":2}\r\n
return {bit.tobit(1.5),bit.tobit(2.5),bit.tobit(2^51),bit.tobit(2^52+1),bit.tobit(2^53+2),bit.tobit(-2^31-1),bit.band('0x10',-1)}
--< *7\r\n:2\r\n:2\r\n:0\r\n:0\r\n:1\r\n:2147483647\r\n:16\r\n
local r={} for _,v in ipairs({0.5,0.1,16777216.5,3.4e38,2^63,2^64,1e19,-2^63,1e18}) do local s=cmsgpack.pack(v) r[#r+1]=string.format('%02x',s:byte(1))..':'..#s end return r
--< *9\r\n$4\r\nca:5\r\n$4\r\ncb:9\r\n$4\r\ncb:9\r\n$4\r\ncb:9\r\n$4\r\nca:5\r\n$4\r\nca:5\r\n$4\r\ncb:9\r\n$4\r\nd3:9\r\n$4\r\ncf:9\r\n
return {struct.unpack('>I2 I2','\0\1\0\2')}
--< *3\r\n:1\r\n:2\r\n:5\r\n
return {struct.unpack('=I2','\1\0')}
--< -ERR user_script:1: bad argument #1 to 'unpack' (invalid format option '=') script: 6db066bb98cc84e9c21735301fa4ef31e7a87613, on @user_script:1.\r\n
return {#struct.pack('i','12'),struct.pack('s',5)}
--< *2\r\n:4\r\n$2\r\n5\x00\r\n
cjson.encode_max_depth(5) local r=cjson.encode_max_depth() cjson.encode_max_depth(1000) return r
--< :5\r\n
