-- The environment in which scripts run. It returns the functions `compile`, `run` and `is_negative_zero`.
--
-- A script reaches only what is listed in `globals`. It gets fresh proxies of the libraries, so nothing that it changes
-- outlives it. The instruction hook does not run inside a C function, so each one that can work for long is wrapped and
-- charged for. Once `is_halted` is set, every construct that catches errors raises them again.
--
-- There are no coroutines: lupa crashes when it frees a reference that it made in a coroutine since collected.

local host, tick, make_patterns, null, host_functions = ...

-- One instruction can take time in proportion to the memory in use, such as a comparison of two long strings. So the
-- hook runs often, and the more memory a script holds, the more often it has the host read the clock.
local STEP = 10 -- instructions between two calls of the hook
local REPORT = 250 -- instructions between two reports to the host, at most
local REPORT_KILOBYTES = 4096 -- the same for the memory in use, summed over the calls of the hook
local BYTES_PER_INSTRUCTION = 8
local NO_MEMORY = "not enough memory"
local SCRIPT = "@user_script"

local error, next, rawget, select, setmetatable, tonumber, tostring, type, unpack, xpcall =
    error, next, rawget, select, setmetatable, tonumber, tostring, type, unpack, xpcall
local gcinfo, getinfo, sethook, find, match = gcinfo, debug.getinfo, debug.sethook, string.find, string.match

local is_halted, owed, last_line, kilobytes = false, 0, 1, 0

-- Limits

local function halt()
    is_halted = true
    error(nil)
end

local function report()
    local spent = owed
    owed, kilobytes = 0, 0
    if is_halted or not tick(spent) then halt() end
end

local function hook()
    owed, kilobytes = owed + STEP, kilobytes + gcinfo()
    if is_halted or owed > REPORT or kilobytes > REPORT_KILOBYTES then report() end
    sethook(hook, "", STEP + 1) -- the hook's own instructions count too, and only its return is left
end

local function charge(instructions)
    if instructions > 0 then owed = owed + instructions end
    if owed > REPORT then report() end
end

-- Errors

-- The line that the script is at. A tail call has erased its frame, so then it is that of the last library lookup.
local function script_line()
    local is_erased = false
    for level = 2, 30 do
        local frame = getinfo(level, "Sl")
        if not frame then break end
        if frame.source == SCRIPT then return is_erased and last_line or frame.currentline end
        is_erased = frame.what == "tail" and getinfo(level - 1, "S").source ~= SCRIPT
    end
    return last_line
end

-- Make an error that was raised in a wrapper point at the script.
local function relocated(problem)
    local rest = type(problem) == "string" and match(problem, "^sandbox:%d+: (.*)")
    return rest and "user_script:" .. script_line() .. ": " .. rest or problem
end

local function caught(is_ok, ...)
    if not is_ok and (is_halted or ... == NO_MEMORY) then halt() end
    return is_ok, ...
end

local function protected(body, ...)
    local count, arguments = select("#", ...), { ... }
    return caught(xpcall(function() return body(unpack(arguments, 1, count)) end, relocated))
end

local function with_plain_error(is_ok, ...)
    local text = not is_ok and type((...)) == "table" and rawget(..., "err")
    if type(text) == "string" then return false, text end
    return is_ok, ...
end

-- The handler runs after the stack has unwound, because Lua would run it without the hook for an error of the hook.
local function handled(handler, is_ok, ...)
    if is_ok then return true, ... end
    return false, (select(2, protected(handler, (...))))
end

-- Functions written in Python

local function hosted(name)
    return function(...)
        local status, result = host(name, select("#", ...), { ... })
        if status == "value" then return result end
        if status == "values" then return unpack(result, 2, result[1] + 1) end
        if status == "error" then error(result) end
        halt()
    end
end

-- Libraries

local function copy(library, names)
    local chosen = {}
    for name in string.gmatch(names, "%S+") do chosen[name] = library[name] end
    return chosen
end

-- A C function takes a number as a 32-bit integer, and overflows near the ends of that range.
local function small(number)
    number = tonumber(number)
    if number and not (number > -2 ^ 30 and number < 2 ^ 30) then error("number out of range") end
    return number
end

local function charged(text)
    charge(#text / BYTES_PER_INSTRUCTION)
    return text
end

local strings = copy(string, "byte char len")
do
    local format, lower, rep, reverse, sub, upper =
        string.format, string.lower, string.rep, string.reverse, string.sub, string.upper
    function strings.format(...) return charged(format(...)) end
    function strings.lower(...) return charged(lower(...)) end
    function strings.reverse(...) return charged(reverse(...)) end
    function strings.sub(...) return charged(sub(...)) end
    function strings.upper(...) return charged(upper(...)) end
    function strings.rep(text, count)
        charge((small(count) or 0) / 2)
        return charged(rep(text, count))
    end
end
strings.find, strings.match, strings.gmatch, strings.gsub = make_patterns(charge)
strings.gfind = strings.gmatch
getmetatable("").__index, getmetatable("").__metatable = strings, false

local tables = copy(table, "getn")
do
    local concat, insert, remove, sort = table.concat, table.insert, table.remove, table.sort
    local function charge_from(list, position)
        if type(list) == "table" then charge(#list - (small(position) or #list)) end
    end
    local function less(left, right) return left < right end

    function tables.concat(list, separator, first, last)
        local text = concat(list, separator, first, last)
        charge((small(last) or #list) - (small(first) or 1))
        return charged(text)
    end
    function tables.insert(list, ...)
        if select("#", ...) == 2 then charge_from(list, (...)) end
        insert(list, ...)
    end
    function tables.remove(list, position)
        charge_from(list, position)
        return remove(list, position)
    end
    function tables.sort(list, order)
        sort(list, order == nil and less or function(left, right) return order(left, right) end)
    end
    function tables.maxn(list)
        local most = 0
        for key in next, list do
            if type(key) == "number" and key > most then most = key end
        end
        return most
    end
    function tables.foreach(list, visit)
        for key, value in next, list do
            local result = visit(key, value)
            if result ~= nil then return result end
        end
    end
    function tables.foreachi(list, visit)
        for index = 1, #list do
            local result = visit(index, rawget(list, index))
            if result ~= nil then return result end
        end
    end
end

local libraries = {
    string = strings,
    table = tables,
    math = copy(math, [[abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min mod
        modf pi pow rad sin sinh sqrt tan tanh]]),
    redis = {
        LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
        REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
        REDIS_VERSION = "7.0.15", REDIS_VERSION_NUM = 0x07000f,
    },
    cjson = { null = null },
    cmsgpack = {},
    struct = {},
    bit = {},
}
for _, name in ipairs(host_functions) do
    local library, field = match(name, "(.*)%.(.*)")
    libraries[library][field] = hosted(name)
end

local globals = copy(_G, [[_VERSION assert error gcinfo getmetatable ipairs next pairs rawequal rawget rawset select
    setmetatable tonumber type]])

-- In Redis `cjson.null` is a null pointer, so its text is the same in every process. Libraries build keys from it.
local function text_of(...)
    if ... == null then return "userdata: (nil)" end
    return (tostring(...))
end
globals.tostring = text_of

function globals.pcall(...) return with_plain_error(protected(...)) end
function globals.xpcall(body, handler) return handled(handler, protected(body)) end

function globals.unpack(list, first, last)
    if type(list) == "table" then charge((small(last) or small(#list)) - (small(first) or 1)) end
    return unpack(list, first, last)
end

function globals.collectgarbage(option)
    local used = collectgarbage("count")
    if option == "count" then return used end
    charge(used * 1024 / BYTES_PER_INSTRUCTION / 8)
    return collectgarbage()
end

-- Environments

local function read_only()
    error("Attempt to modify a readonly table", 2)
end

local proxies = {}
for name, library in next, libraries do
    local function noting_the_line(_, field)
        last_line = getinfo(2, "l").currentline
        return library[field]
    end
    local is_standard = _G[name] ~= nil
    proxies[name] = { __index = is_standard and library or noting_the_line, __newindex = read_only, __metatable = false }
end

local on_first_use = {
    __index = function(known, name)
        local value = globals[name] or proxies[name] and setmetatable({}, proxies[name])
        if not value then error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2) end
        known[name] = value
        return value
    end,
}

local function environment(keys, arguments)
    local known = setmetatable({ KEYS = keys, ARGV = arguments }, on_first_use)
    known._G = setmetatable({}, { __index = known, __newindex = read_only, __metatable = false })
    return known._G
end

-- Entry points

local NOWHERE = {}
local error_line

local function described(problem)
    -- No script code runs after this. If the hook stayed, it could halt `run` itself, which costs the whole state.
    if is_halted then return sethook() end
    error_line = script_line()
    if type(problem) == "table" then return problem end
    return { err = "ERR " .. text_of(relocated(problem)) }
end

-- Returns the function, or false and the reason. Lua takes a chunk that begins with an escape for bytecode.
local function compile(source)
    if find(source, "^\27") then return false, "user_script:1: unexpected symbol near 'char(27)'" end
    local script, reason = loadstring(source, SCRIPT)
    return script and setfenv(script, NOWHERE) or false, reason
end

-- Returns a number, which needs no memory to leave Lua. Passes any other result to the host, as `return` or `raise`. It
-- does neither when the script was halted.
local function run(script, keys, arguments)
    is_halted, owed, last_line = false, 0, 1
    setfenv(script, environment(keys, arguments))
    sethook(hook, "", STEP)
    local is_ok, result = xpcall(script, described)
    sethook()
    setfenv(script, NOWHERE)
    if is_halted then return end
    if is_ok and type(result) == "number" then return result end
    if is_ok or result ~= NO_MEMORY then
        host(is_ok and "return" or "raise", 2, { result, error_line })
    end
end

-- lupa passes a whole number as an integer, which loses the sign of a zero.
local function is_negative_zero(container, key)
    return 1 / rawget(container, key) < 0
end

return compile, run, is_negative_zero
