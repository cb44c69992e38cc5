-- `string.find`, `match`, `gmatch` and `gsub`. Lua's own backtrack in C, where no limit can stop them, so here the
-- backtracking is done in Lua. C only scans runs of one character class, which takes linear time.

local charge = ...

local CAPTURES_LIMIT = 32
local POSITION, OPEN = -1, -2 -- in place of a capture's end
local SCAN_LIMIT = 2 ^ 26 -- C scans with a class only if its length times that of the text is below this
local PLAIN_SEARCH_LIMIT = 2 ^ 32 -- the product of the lengths up to which the worst case takes a fraction of a second

local byte, find, sub, concat = string.byte, string.find, string.sub, table.concat
local error, type, unpack = error, type, unpack

-- Parsing

-- The position after the character class at `at`, or nil and what is wrong with it.
local function class_end(pattern, at)
    local first = sub(pattern, at, at)
    if first == "%" then
        if at == #pattern then return nil, "malformed pattern (ends with '%')" end
        return at + 2
    elseif first ~= "[" then
        return at + 1
    end
    at = at + (sub(pattern, at + 1, at + 1) == "^" and 2 or 1)
    repeat
        if at > #pattern then return nil, "malformed pattern (missing ']')" end
        at = at + (sub(pattern, at, at) == "%" and 2 or 1)
    until sub(pattern, at, at) == "]"
    return at + 1
end

-- The item at `at`, and the position after it. A malformed item raises its error only when a match reaches it.
local function item_at(pattern, at)
    local first, two = sub(pattern, at, at), sub(pattern, at, at + 1)
    if two == "()" then return { kind = "(", stop = POSITION }, at + 2 end
    if first == "(" then return { kind = "(", stop = OPEN }, at + 1 end
    if first == ")" or two == "$" then return { kind = first }, at + 1 end
    if find(two, "^%%%d") then return { kind = "same", capture = byte(two, 2) - 48 }, at + 2 end
    if two == "%b" then
        if at + 3 > #pattern then return { kind = "error", text = "unbalanced pattern" } end
        return { kind = "balanced", one = "^" .. sub(pattern, at, at + 3) }, at + 4
    end
    local is_frontier = two == "%f"
    if is_frontier then
        at = at + 2
        if sub(pattern, at, at) ~= "[" then return { kind = "error", text = "missing '[' after '%f' in pattern" } end
    end
    local after, problem = class_end(pattern, at)
    if not after then return { kind = "error", text = problem } end
    local class = sub(pattern, at, after - 1)
    if is_frontier then return { kind = "frontier", one = "^%f" .. class, cost = #class }, after end
    if class == "$" or class == "^" then class = "%" .. class end
    local kind = sub(pattern, after, after)
    if not find(kind, "^[*+?-]") then kind = "" end
    return { kind = kind, class = class, one = "^" .. class, run = "^" .. class .. "*", cost = #class }, after + #kind
end

local parsed = setmetatable({}, { __mode = "v" })

local function parse(pattern)
    local items, at = parsed[pattern], 1
    if items then return items end
    items = {}
    charge(#pattern)
    local text = sub(pattern, 1, (find(pattern, "\0", 1, true) or 0) - 1)
    while at and at <= #text do
        items[#items + 1], at = item_at(text, at)
    end
    parsed[pattern] = items
    return items
end

-- Matching. A search is { text, items, count, starts, stops }, and the last three describe its captures.

-- The position of the last character in the run of an item's class that begins at `at`.
local function run_end(text, item, at)
    if item.cost * (#text - at) < SCAN_LIMIT then
        local _, last = find(text, item.run, at)
        charge((last - at) * (1 + item.cost / 4))
        return last
    end
    while find(text, item.one, at) do
        charge(item.cost)
        at = at + 1
    end
    return at - 1
end

local function match_from(search, at, index)
    local text, items = search.text, search.items
    while true do
        local item = items[index]
        if not item then return at end
        local kind = item.kind
        index = index + 1
        if item.cost and item.cost > 64 then charge(item.cost) end
        if kind == "" then
            if not find(text, item.one, at) then return nil end
            at = at + 1
        elseif kind == "*" or kind == "+" then
            for stop = run_end(text, item, at) + 1, kind == "+" and at + 1 or at, -1 do
                local found = match_from(search, stop, index)
                if found then return found end
            end
            return nil
        elseif kind == "-" then
            local found = match_from(search, at, index)
            if found or not find(text, item.one, at) then return found end
            at, index = at + 1, index - 1
        elseif kind == "?" then
            local found = find(text, item.one, at) and match_from(search, at + 1, index)
            if found then return found end
        elseif kind == "(" then
            local count = search.count + 1
            if count > CAPTURES_LIMIT then error("too many captures") end
            search.count, search.starts[count], search.stops[count] = count, at, item.stop
            local found = match_from(search, at, index)
            if not found then search.count = count - 1 end
            return found
        elseif kind == ")" then
            local stops, capture = search.stops, search.count
            while capture > 0 and stops[capture] ~= OPEN do capture = capture - 1 end
            if capture == 0 then error("invalid pattern capture") end
            stops[capture] = at
            local found = match_from(search, at, index)
            if not found then stops[capture] = OPEN end
            return found
        elseif kind == "$" then
            return at == #text + 1 and at or nil
        elseif kind == "frontier" then
            if not find(text, item.one, at) then return nil end
        elseif kind == "balanced" then
            local _, last = find(text, item.one, at)
            if byte(text, at) == byte(item.one, 4) then charge((last or #text) - at) end
            if not last then return nil end
            at = last + 1
        elseif kind == "same" then
            local start, stop = search.starts[item.capture], search.stops[item.capture]
            if item.capture < 1 or item.capture > search.count or stop == OPEN then error("invalid capture index") end
            if stop == POSITION then return nil end
            charge((stop - start) / 4)
            if sub(text, at, at + stop - start - 1) ~= sub(text, start, stop - 1) then return nil end
            at = at + stop - start
        else
            error(item.text)
        end
    end
end

local function string_argument(value, position, name)
    if type(value) == "string" then return value end
    if type(value) == "number" then return value .. "" end
    error("bad argument #" .. position .. " to '" .. name .. "' (string expected, got " .. type(value) .. ")")
end

local function whole_argument(value, position, name, default)
    if value == nil then return default end
    local number = tonumber(value)
    if number then return number == number and math.modf(number) or 0 end
    error("bad argument #" .. position .. " to '" .. name .. "' (number expected, got " .. type(value) .. ")")
end

local function new_search(name, text, pattern)
    text, pattern = string_argument(text, 1, name), string_argument(pattern, 2, name)
    local is_anchored = name ~= "gmatch" and byte(pattern) == 94
    local items = parse(is_anchored and sub(pattern, 2) or pattern)
    return { text = text, items = items, is_anchored = is_anchored, count = 0, starts = {}, stops = {} }
end

-- The start of the first match from `at` on, and the position after it.
local function next_match(search, at)
    local text, first = search.text, search.items[1]
    local leading = not search.is_anchored and first and (first.kind == "" or first.kind == "+")
    while at <= #text + 1 do
        if leading and first.cost * (#text - at) < SCAN_LIMIT then
            local start = find(text, first.class, at)
            charge(((start or #text) - at) * (1 + first.cost / 4))
            if not start then return nil end
            at = start
        end
        search.count = 0
        local stop = match_from(search, at, 1)
        if stop then return at, stop end
        if search.is_anchored then return nil end
        at = at + 1
    end
end

-- A pattern without captures has the whole match as its first.
local function capture(search, index, start, stop)
    if index <= search.count then
        start, stop = search.starts[index], search.stops[index]
        if stop == OPEN then error("unfinished capture") end
        if stop == POSITION then return start end
    elseif index > 1 then
        error("invalid capture index")
    end
    charge((stop - start) / 8)
    return sub(search.text, start, stop - 1)
end

local function captures(search, start, stop)
    local values = { capture(search, 1, start, stop) }
    for index = 2, search.count do values[index] = capture(search, index) end
    return unpack(values)
end

local function start_of(text, from, name)
    from = whole_argument(from, 3, name, 1)
    return math.min(math.max(from < 0 and #text + from + 1 or from, 1), #text + 1)
end

-- The library

local function string_find(text, pattern, from, is_plain)
    text, pattern = string_argument(text, 1, "find"), string_argument(pattern, 2, "find")
    from = start_of(text, from, "find")
    charge(#pattern)
    if is_plain or not find(pattern, "^[^%z^$*+?.([%%-]*[$^*+?.([%%-]") then
        if (#text - from - #pattern) * #pattern > PLAIN_SEARCH_LIMIT then charge(math.huge) end
        local start, last = find(text, pattern, from, true)
        charge(((start or #text) - from) / 8)
        if start then return start, last end
        return nil
    end
    local search = new_search("find", text, pattern)
    local start, stop = next_match(search, from)
    if not start then return nil end
    if search.count == 0 then return start, stop - 1 end
    return start, stop - 1, captures(search)
end

local function string_match(text, pattern, from)
    local search = new_search("match", text, pattern)
    local start, stop = next_match(search, start_of(search.text, from, "match"))
    if not start then return nil end
    return captures(search, start, stop)
end

local function string_gmatch(text, pattern)
    local search, at = new_search("gmatch", text, pattern), 1
    return function()
        local start, stop = next_match(search, at)
        if not start then return end
        at = stop > start and stop or stop + 1
        return captures(search, start, stop)
    end
end

local function expanded(template, search, start, stop)
    local parts, at = {}, 1
    while true do
        local mark = find(template, "%", at, true)
        parts[#parts + 1] = sub(template, at, (mark or 0) - 1)
        if not mark then return concat(parts) end
        local code = byte(template, mark + 1) or 0
        if code == 48 then
            parts[#parts + 1] = sub(search.text, start, stop - 1)
        else
            parts[#parts + 1] = code > 48 and code < 58 and capture(search, code - 48, start, stop) or string.char(code)
        end
        at = mark + 2
    end
end

local function replaced(replacement, search, start, stop)
    local kind, value = type(replacement), nil
    if kind == "table" then
        value = replacement[capture(search, 1, start, stop)]
    elseif kind == "function" then
        value = replacement(captures(search, start, stop))
    else
        value = expanded(replacement .. "", search, start, stop)
    end
    if not value then return sub(search.text, start, stop - 1) end
    if type(value) == "string" or type(value) == "number" then return value .. "" end
    error("invalid replacement value (a " .. type(value) .. ")")
end

local REPLACEMENTS = { string = true, number = true, table = true, ["function"] = true }

local function string_gsub(text, pattern, replacement, most)
    local search = new_search("gsub", text, pattern)
    most = whole_argument(most, 4, "gsub", math.huge)
    if not REPLACEMENTS[type(replacement)] then error("bad argument #3 to 'gsub' (string/function/table expected)") end
    local parts, count, copied, at = {}, 0, 1, 1
    while count < most do
        local start, stop = next_match(search, at)
        if not start then break end
        count = count + 1
        parts[2 * count - 1] = sub(search.text, copied, start - 1)
        parts[2 * count] = replaced(replacement, search, start, stop)
        charge(#parts[2 * count] / 8)
        copied, at = stop, stop > start and stop or stop + 1
        if search.is_anchored then break end
    end
    parts[2 * count + 1] = sub(search.text, copied)
    charge(#search.text / 8)
    return concat(parts), count
end

return string_find, string_match, string_gmatch, string_gsub
