"""Lua scripts for the comparison with Redis. Each runs with two keys, and the arguments "10" and "text"."""

import re

_FIXED = r"""
return 1
return 3.99
return -3.99
return 1e100
return 0/0
return 2^53
return 'a\0b'
return true
return false
return nil
return
return 1, 2
return {1, 'a', {2, {true, false}}, 4.5, nil, 6}
return {a = 1}
return {[2] = 1}
return {[true] = 1}
return {ok = 'fine'}
return {ok = 'two\nlines'}
return {ok = 1, 'a'}
return {err = 'MINE my error'}
return {err = 'plain'}
return {{err = 'A b'}, {ok = 'c'}}
return {double = 3.5}
return {map = {a = 1}}
return {set = {a = true}}
return {verbatim_string = {format = 'txt', string = 'hi'}}
return tostring
return setmetatable({}, {__index = function() return 1 end})
return {KEYS, ARGV, #KEYS, type(ARGV[1])}
return redis.error_reply('MINE my error')
return redis.error_reply('-MINE my error')
return redis.error_reply('plain')
return redis.error_reply()
return redis.status_reply('fine')
return redis.status_reply(1)
return {redis.sha1hex(''), redis.sha1hex('abc'), redis.sha1hex(1)}
return redis.sha1hex()
return {redis.replicate_commands(), redis.LOG_WARNING, redis.REPL_ALL, redis.REPL_NONE, _VERSION}
redis.set_repl(redis.REPL_ALL) redis.log(redis.LOG_DEBUG, 'a', 'b') return 1
redis.log(1)
redis.log(7, 'a')
redis.setresp(4)
error('boom')
error('boom', 0)
error()
error(42)
error({err = 'MINE my error'})
assert(false, 'why')
local a = nil <line> <line> return a.b
return 1 + {}
return #5
local function f() <line> error('deep', 2) end <line> f()
return nothing
x = 1
function f() end
_G.x = 1
redis.call = nil
string.rep = nil
cjson.encode = nil
return io
return os
return debug
return require
return loadfile
return python
return print
return +
return 'a
return {pcall(function() error('a') end)}
return {pcall(function() error({1, 2}) end)}
return {pcall(function() return nothing end)}
return {pcall(function(...) return select('#', ...), ... end, 1, 2)}
return {xpcall(function() error('a') end, function(e) return e .. '!' end)}
return {xpcall(function() return 1, 2 end, error)}
local function f() return 1 + f() end return (pcall(f))
return redis.call()
return redis.pcall()
return redis.call('get', {})
return redis.call('get', nil)
return redis.call('set', KEYS[1], true)
return redis.call('nothing')
return redis.call('get')
return redis.pcall('get')
return redis.call('multi')
return redis.call('subscribe', 'a')
return redis.call('eval', 'return 1', 0)
return redis.call('set', KEYS[1], 'a')
return redis.call('set', KEYS[1], 'a').ok
return {type(redis.call('get', KEYS[1])), tostring(redis.call('get', KEYS[1]))}
return redis.call('mget', KEYS[1], KEYS[2])
redis.call('set', KEYS[1], 0.1) redis.call('set', KEYS[2], 2^60) return redis.call('mget', KEYS[1], KEYS[2])
return redis.call('incrby', KEYS[1], 1e15)
return redis.call('incrbyfloat', KEYS[1], 1.5)
redis.call('set', KEYS[1], 'a') <line> <line> return redis.call('incr', KEYS[1])
redis.call('set', KEYS[1], 'a') <line> redis.call('lpush', KEYS[1], 1) <line> redis.call('set', KEYS[2], 'b')
local function f() <line> return redis.call('nothing') <line> end <line> f()
redis.call('set', KEYS[1], 'a') return redis.pcall('incr', KEYS[1])
redis.call('set', KEYS[1], 'a') return redis.pcall('hget', KEYS[1], 'a').err
redis.call('set', KEYS[1], 'a') return {pcall(redis.call, 'incr', KEYS[1])}
redis.call('set', KEYS[1], 'kept') error('after the write')
redis.call('set', KEYS[1], 'a', 'ex', 1000) return {redis.call('ttl', KEYS[1]), redis.call('type', KEYS[1])}
redis.call('rpush', KEYS[1], 1, 2) redis.call('del', KEYS[1]) return redis.call('rpush', KEYS[1], 3)
redis.call('rpush', KEYS[1], 1, 2) return redis.call('rpoplpush', KEYS[1], KEYS[2])
redis.call('hset', KEYS[1], 'a', 1) return redis.call('hgetall', KEYS[1])
redis.call('zadd', KEYS[1], 1.5, 'a') return {redis.call('zscore', KEYS[1], 'a'), redis.call('zpopmin', KEYS[1], 1)}
redis.setresp(3) redis.call('hset', KEYS[1], 'a', 1) return redis.call('hgetall', KEYS[1])
redis.setresp(3) redis.call('sadd', KEYS[1], 'a') return redis.call('smembers', KEYS[1])
redis.setresp(3) redis.call('zadd', KEYS[1], 1.5, 'a') return redis.call('zrange', KEYS[1], 0, -1, 'withscores')
redis.setresp(3) return type(redis.call('get', KEYS[1]))
return {redis.call('ping'), redis.call('echo', 'a'), #redis.call('time'), redis.call('publish', 'nobody', 'a')}
math.randomseed(7) return {math.random(100), math.random(5, 1000), tostring(math.random())}
return math.random(0)
return {math.floor(-1.5), math.max(1, 2), tostring(math.huge), math.fmod(7, 3), tostring(10 / 3), tonumber('0x10')}
return {('ab'):rep(2), ('Ab'):upper(), ('Ab'):lower(), ('abc'):reverse(), ('abc'):sub(-2), ('abc'):byte(1, -1)}
return {string.format('%5.2f %d %s %q %x', 1.5, 3, 'a', 'b"', 255), string.rep('a', -1), string.len('abc')}
local a = string.rep({}, 1) return a
local a = string.format('%d', 'a') return a
return {pcall(function() local a = string.upper({}) end)}
local t = {3, 1, 2} table.sort(t) table.insert(t, 4) table.insert(t, 1, 0) return {t, table.remove(t, 2)}
local t = {'a', 'c', 'b'} table.sort(t, function(a, b) return a > b end) return table.concat(t, ',', 2)
return {table.getn({1, 2}), table.maxn({[7] = 1}), table.foreachi({5}, math.max), table.remove({1, 2})}
local a = table.concat({1, {}}) return a
return {unpack({1, 2, 3}, 2)}
return {select('#', unpack({})), select('#', unpack({}, 1, 3))}
return {string.find('a.b', '.', 1, true)}
return {string.find('abc', 'b', -1), string.find('abc', '', 10)}
return {string.find('a\0b.', '\0b.')}
return {string.match('key:12:x', '^(%a+):(%d+)()')}
return {string.match('  trim me ', '^%s*(.-)%s*$'), string.match('f(a(b))c', '%b()'), string.match(12.5, '%.%d')}
return {string.gsub('THE (quick) fox', '%f[%a]%a+', '<%0>')}
return {string.gsub('a b c', '%a', {a = 1, b = false}, 2)}
return {string.gsub('abc', '', '-')}
return {string.gsub('abc', '(a)(b)', '%2%1%%')}
local t = {} for k, v in string.gmatch('a=1, b=2', '(%w+)=(%w+)') do t[#t + 1] = k .. v end return t
local n = 0 for _ in string.gmatch(string.rep('word ', 5000), '%S+') do n = n + 1 end return n
local a = string.find('a', '[a') return a
local a = string.gsub('a', 'a', '%2') return a
local a = string.gsub('a', 'a', true) return a
local a = string.gsub('a', 'a', function() return {} end) return a
local a = string.match(nil, 'a') return a
return cjson.encode({1, 'a', true, false, cjson.null, {}, {a = {1.5}}, 1e20, 2^53, -0.1})
return cjson.encode({a = 1, b = 2, c = {d = 3}, [5] = 4, [1.5] = 5})
return cjson.encode('"\\/\b\f\n\r\t\0\31\127\200é')
return {cjson.encode({[1] = 1, [4] = 2}), cjson.encode(nil)}
return cjson.encode({[100] = 1})
return cjson.encode({[true] = 1})
return cjson.encode(tostring)
return cjson.encode(1 / 0)
return cjson.decode('[1, 2.5, "a\\u00e9\\ud83d\\ude00\\n", true, false, null, [], {"a": 1}, 12345678901234567890123]')
local t = cjson.decode('{"a": null, "b": [1]}') return {t.a == cjson.null, type(t.a), t.b, cjson.encode(t)}
return cjson.encode(cjson.decode('{"id": 7, "name": "é", "tags": ["a"], "at": 1700000000.123456, "more": {}}'))
return cjson.decode('\"\200\"')
return cjson.decode('')
return cjson.decode('nonsense')
return (pcall(cjson.decode, '{"a": 1'))
return (pcall(cjson.decode, '"\\ud83d"'))
return cmsgpack.pack(1, -1, 300, -70000, 2^40, 1.5, 0.1, 1/0, 'a', true, nil, {}, {1, {2}}, {a = 1}, {[2] = 1})
return {cmsgpack.unpack(cmsgpack.pack(1, 'a', {1, {2}}, 2^40, string.rep('a', 40)))}
return cmsgpack.unpack(cmsgpack.pack({a = {b = 5}})).a.b
local t = {} t[1] = t return cmsgpack.pack(t)
return cmsgpack.unpack('\146\1')
return cmsgpack.unpack('\212\1\1')
return {bit.band(255, 15, 7), bit.bor(1, 2^31), bit.bxor(5, '1'), bit.bnot(0), bit.tobit(2^32 + 1), bit.bswap(1)}
return {bit.lshift(1, 33), bit.rshift(-1, 28), bit.arshift(-256, 4), bit.rol(-2, 1), bit.ror(1, 1), bit.tobit(2.5)}
return {bit.tohex(255), bit.tohex(-1, -4), bit.tohex(1, 20)}
local a = bit.band({}) return a
return struct.pack('>I2<i4bBxc3c0sdfl', 258, -2, -1, 255, 'abcd', 'xy', 'z', 1.5, 0.5, -5)
return {struct.unpack('>I2<i4sBc0d', struct.pack('>I2<i4sBc0d', 258, -2, 'ab', 2, 'xy', 7))}
return {struct.size('!4bi8'), struct.size('bhl'), struct.pack('!bd', 1, 2), struct.unpack('b', 'ab', 2)}
return (pcall(struct.unpack, 'i4', 'a'))
#!lua <line> return 1
#!lua flags=no-writes,allow-stale <line> return redis.call('get', KEYS[1])
#!lua flags=no-writes <line> return redis.call('set', KEYS[1], 1)
#!lua flags=nonsense <line> return 1
#!lua name=a <line> return 1
#!js <line> return 1
#!lua
"""
FIXED = [re.sub(" <line>", "\n", line) for line in _FIXED.strip().splitlines()]

_PATTERN_PARTS = [*"aab..()()*+-?^$]% ", "%a", "%d", "%s", "%W", "[ab]", "[^a]", "[a-c%d]", "[]]", "[", "%1", "%b()"]
_PATTERN_PARTS += ["%f[%w]", "%f", "%.", "(a*)", "(.-)", "(%w+)", "%z", "%b"]
_PATTERN_CALLS = (
    "string.find(text, pattern)",
    "string.find(text, pattern, -3)",
    "string.match(text, pattern)",
    "string.match(text, pattern, 2)",
    "string.gsub(text, pattern, '<%0|%1>')",
    "string.gsub(text, pattern, function(...) return select('#', ...) end, 2)",
    "(function() local t = {} for a, b in string.gmatch(text, pattern) do t[#t + 1] = {a, b} end return t end)()",
)
PATTERNS = "local text, pattern = ARGV[1], ARGV[2] return {{ {} }}".format(
    ", ".join(f"{{pcall(function() local results = {{{call}}} return results end)}}" for call in _PATTERN_CALLS)
)
"""Applies every pattern function to its two arguments."""


def random_text_and_pattern(random):
    text = "".join(random.choices("aaabbc1 ().]^$\0", k=random.randrange(9)))
    return text, "".join(random.choices(_PATTERN_PARTS, k=random.randrange(6)))


_COMMANDS = """
'get', K | 'set', K, V | 'set', K, V, 'nx' | 'set', K, V, 'xx', 'get' | 'set', K, V, 'keepttl' | 'setex', K, 5000, V
'getdel', K | 'append', K, V | 'strlen', K | 'incr', K | 'decrby', K, N | 'mget', K, K | 'mset', K, V, K, V
'del', K | 'del', K, K | 'exists', K, K | 'type', K | 'expire', K, 5000 | 'expire', K, 9000, 'gt' | 'persist', K
'rename', K, K | 'lpush', K, V | 'rpush', K, V, V | 'rpushx', K, V | 'lpop', K | 'rpop', K, 2 | 'llen', K
'lrange', K, 0, -1 | 'ltrim', K, N, -1 | 'lrem', K, 0, V | 'rpoplpush', K, K | 'hset', K, V, V | 'hget', K, V
'hdel', K, V | 'hincrby', K, 'n', N | 'hlen', K | 'hsetnx', K, V, V | 'sadd', K, V, V | 'srem', K, V | 'scard', K
'sismember', K, V | 'smove', K, K, V | 'zadd', K, N, V | 'zincrby', K, N, V | 'zrem', K, V | 'zscore', K, V
'zrange', K, 0, -1, 'withscores' | 'zremrangebyscore', K, 0, N | 'zcount', K, N, '+inf' | 'zpopmin', K
"""
_STATEMENTS = (
    *["last = redis.pcall(C) seen[#seen + 1] = last"] * 6,
    "last = redis.call(C) seen[#seen + 1] = type(last)",
    "if last then seen[#seen + 1] = redis.pcall(C) else seen[#seen + 1] = redis.pcall(C) end",
    "for i = 1, 3 do seen[#seen + 1] = redis.pcall(C) end",
    "seen[#seen + 1] = {pcall(redis.call, C)}",
    "seen[#seen + 1] = cjson.encode(type(last) == 'table' and last.err or last)",
)


def random_script(random, keys):
    """A script of commands on so many keys, in which later ones depend on the replies of earlier ones."""
    choices = {
        "C": [command.strip() for command in re.split(r"[|\n]", _COMMANDS.strip())],
        "K": [f"KEYS[{at + 1}]" for at in range(keys)],
        "V": ["'a'", "'b'", "7", "ARGV[1]", "ARGV[2]", "#seen"],
        "N": ["0", "1", "2", "ARGV[1]"],
    }

    def filled(text):
        return re.sub(r"\b[CKVN]\b", lambda found: filled(random.choice(choices[found[0]])), text)

    statements = [filled(random.choice(_STATEMENTS)) for _ in range(random.randint(1, 8))]
    return "\n".join(["local seen, last = {}, false", *statements, "return seen"])
