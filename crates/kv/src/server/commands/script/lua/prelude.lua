-- Prepares what scripts see. Returns a function that runs one.
local native = ...
local caught, search = native.caught, native.search
local concat, sort, rep, sub = table.concat, table.sort, string.rep, string.sub

-- Scripts see only empty tables that stand for these globals and libraries. One that writes to such
-- a table with `rawset` or its like costs the interpreter, so the next script never notices.
local guards = {}
local function refuse()
    error("Attempt to modify a readonly table", 2)
end
local function readonly(content)
    local guard = setmetatable({}, { __index = content, __newindex = refuse, __metatable = false })
    guards[#guards + 1] = guard
    return guard
end

-- Nothing here may load files or bytecode, or write to the output of the server.
local globals = {}
for _, name in ipairs({
    "_VERSION", "assert", "error", "gcinfo", "getmetatable", "ipairs", "next", "pairs", "rawequal",
    "rawget", "rawset", "select", "setmetatable", "tonumber", "tostring", "type", "unpack",
}) do
    globals[name] = _G[name]
end
string.dump = nil

function globals.collectgarbage(what)
    return collectgarbage(what == "count" and what or "collect")
end

-- `caught` raises the error again if it stands for a limit, so no script goes on beyond one.
local function as_text(ok, ...)
    if ok then
        return true, ...
    end
    local problem = caught((...))
    local text = type(problem) == "table" and rawget(problem, "err")
    return false, type(text) == "string" and text or problem
end
function globals.pcall(...)
    return as_text(pcall(...))
end
local function handled(handler, ok, ...)
    if ok then
        return true, ...
    end
    return false, (select(2, as_text(pcall(handler, caught((...))))))
end
function globals.xpcall(body, handler)
    return handled(handler, pcall(body))
end
function globals.loadstring(text)
    local ok, result = as_text(pcall(native.compile, text))
    if ok then
        return setfenv(result, globals._G)
    end
    return nil, result
end
globals.os = readonly({ clock = native.clock })

-- The time limit is only checked between instructions of Lua. So functions that could take long for
-- small arguments are replaced.
local function less(one, other)
    return one < other
end
function table.sort(values, before)
    return sort(values, before and function(one, other) return before(one, other) end or less)
end
for _, name in ipairs({ "insert", "remove" }) do
    local shift, with_position = table[name], name == "insert" and 2 or 1
    table[name] = function(values, ...)
        -- No table has so many values, but one with gaps may have such a length.
        if select("#", ...) == with_position and #values - (... or #values) > 2 ^ 22 then
            error("bad argument #2 to '" .. name .. "' (position out of bounds)", 2)
        end
        return shift(values, ...)
    end
end
table.foreach, table.foreachi = nil, nil
function string.rep(text, count)
    return rep(text, text == "" and 0 or count)
end

local function captures(text, first, last, ...)
    if ... ~= nil then
        return ...
    end
    return first and sub(text, first, last)
end
string.find = search
function string.match(text, pattern, from)
    return captures(text, search(text, pattern, from))
end
function string.gmatch(text, pattern)
    local from, size = 1, string.len(text)
    pattern = sub(pattern, 1, 1) == "^" and "%" .. pattern or pattern
    local function found(first, last, ...)
        if first then
            from = last < first and first + 1 or last + 1
            return captures(text, first, last, ...)
        end
    end
    return function()
        if from <= size + 1 then
            return found(search(text, pattern, from))
        end
    end
end
string.gfind = string.gmatch

local function expand(template, whole, ...)
    local pieces, from = {}, 1
    for at, letter in string.gmatch(template, "()%%(.)") do
        local index, piece = tonumber(letter), letter
        if index then
            piece = index == 0 and whole or select(index, ...) or error("invalid capture index", 0)
        end
        pieces[#pieces + 1] = sub(template, from, at - 1) .. piece
        from = at + 2
    end
    return concat(pieces) .. sub(template, from)
end
function string.gsub(text, pattern, with, most)
    local kind, size = type(with), string.len(text)
    local plain = kind == "number" or kind == "string" and not search(with, "%", 1, true)
    if not (plain or kind == "string" or kind == "table" or kind == "function") then
        error("bad argument #3 to 'gsub' (string/function/table expected)", 2)
    end
    local function replacement(first, last, ...)
        if plain or not first then
            return first, last, with
        end
        local whole, new = sub(text, first, last), nil
        if kind == "string" then
            new = expand(with, whole, captures(text, first, last, ...))
        elseif kind == "table" then
            new = with[captures(text, first, last, ...)]
        else
            new = with(captures(text, first, last, ...))
        end
        if new and type(new) ~= "string" and type(new) ~= "number" then
            error("invalid replacement value (a " .. type(new) .. ")", 0)
        end
        return first, last, new or whole
    end
    most = math.min(most or math.huge, sub(pattern, 1, 1) == "^" and 1 or math.huge)
    local pieces, count, copied, from = {}, 0, 0, 1
    while count + 1 <= most and from <= size + 1 do
        local first, last, new = replacement(search(text, pattern, from))
        if not first then
            break
        end
        pieces[2 * count + 1], pieces[2 * count + 2] = sub(text, copied + 1, first - 1), new
        count, copied, from = count + 1, last, last < first and first + 1 or last + 1
    end
    pieces[2 * count + 1] = sub(text, copied + 1)
    return concat(pieces), count
end

local command, resp3
local function call(...)
    return command({ ... }, select("#", ...), resp3)
end
local function nothing() end
globals.redis = readonly({
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
    REDIS_VERSION = "7.4.0", REDIS_VERSION_NUM = 0x070400,
    call = function(...)
        local reply = call(...)
        if type(reply) == "table" and reply.err then
            error(reply, 0)
        end
        return reply
    end,
    pcall = call,
    sha1hex = function(...)
        if select("#", ...) ~= 1 then
            error("wrong number of arguments", 0)
        end
        return native.sha1hex(...)
    end,
    status_reply = function(text) return { ok = text } end,
    error_reply = function(text)
        if sub(text, 1, 1) == "-" then
            text = sub(text, 2)
        elseif not search(text, " ", 1, true) then
            text = "ERR " .. text
        end
        return { err = text }
    end,
    setresp = function(version)
        if version ~= 2 and version ~= 3 then
            error("RESP version must be 2 or 3.", 0)
        end
        resp3 = version == 3
    end,
    replicate_commands = function() return true end,
    log = nothing,
    set_repl = nothing,
})
globals.server = globals.redis
globals.string, globals.table, globals.math = readonly(string), readonly(table), readonly(math)
globals.bit = readonly(native.bit)
globals.cjson = readonly({ null = native.null, encode = native.json_encode, decode = native.json_decode })
globals.cmsgpack = readonly({
    pack = function(...) return native.msgpack_pack({ ... }, select("#", ...)) end,
    unpack = function(bytes) return unpack(native.msgpack_unpack(bytes)) end,
})
globals.struct = readonly({
    pack = function(format, ...) return native.struct_pack(format, { ... }) end,
    unpack = function(format, data, from) return unpack(native.struct_unpack(format, data, from)) end,
    size = native.struct_size,
})
getmetatable("").__metatable = readonly({ __index = globals.string })
globals._G = readonly(globals)
setmetatable(globals, {
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
})

-- Returns whether the script has returned, its value or error, whether it has chosen version 3 of
-- the protocol, and whether it has left no trace.
return function(script, keys, arguments, execute)
    globals.KEYS, globals.ARGV, command, resp3 = keys, arguments, execute, false
    local returned, value = pcall(setfenv(script, globals._G))
    globals.KEYS, globals.ARGV, command = nil, nil, nil
    if not returned then
        value = caught(value)
    end
    local clean = true
    for index = 1, #guards do
        clean = clean and next(guards[index]) == nil
    end
    return returned, value, resp3, clean
end
