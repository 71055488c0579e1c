-- Encodes the value that a script returns as a reply (luaReplyToRedisReply).

local sandbox = ...

local concat, format, gsub, match, next, rawget, setmetatable, type = table.concat, string.format, string.gsub, string.match, next, rawget, setmetatable, type
local as_function, getmetatable, hidden = python.as_function, getmetatable, sandbox.hidden
local count_error, protocols = as_function(sandbox.host.count_error), as_function(sandbox.host.protocols)
local short_double = sandbox.compat_mode.has_short_doubles and as_function(sandbox.host.short_double)

local bulk_headers = setmetatable({}, {
    __index = function(headers, size)
        local header = format("$%d\r\n", size)
        if size < 1024 then
            headers[size] = header
        end
        return header
    end,
})

-- luaReplyToRedisReply requires four free slots on its C stack.
local SLOTS_MAX = 8000 - 4
local parts, count

-- Most replies are the same in both versions of RESP, so the server is asked for the versions only when needed.
local client_version, script_version

local function client_protocol()
    if not client_version then
        client_version, script_version = protocols()
    end
    return client_version
end

local function script_protocol()
    client_protocol()
    return script_version
end

local function add(part)
    count = count + 1
    parts[count] = part
end

local function add_bulk(text)
    parts[count + 1], parts[count + 2], parts[count + 3] = bulk_headers[#text], text, "\r\n"
    count = count + 3
end

local function add_null()
    add(client_protocol() == 2 and "$-1\r\n" or "_\r\n")
end

local function one_line(text)
    return (gsub(text, "[\r\n]", " "))
end

-- Returns the text up to its first NUL byte, as C reads it.
local function until_nul(text)
    return match(text, "^%Z*")
end

local add_value

local function add_error(failure)
    local text = until_nul(failure.err)
    text = one_line((gsub(text, "[\r\n]+$", "")))
    count_error(text, rawget(failure, "ignore_error_stats_update") == true)
    add("-" .. text .. "\r\n")
end

local function add_double(number)
    local text = short_double and number ~= 0 and short_double(number) or format("%.17g", number)
    if client_protocol() == 2 then
        add_bulk(text)
    else
        add("," .. text .. "\r\n")
    end
end

local function add_verbatim(text, kind)
    if client_protocol() == 2 then
        add_bulk(text)
    else
        add(format("=%d\r\n", #text + 4) .. format("%-3s", (until_nul(kind) .. ""):sub(1, 3)) .. ":")
        add(text)
        add("\r\n")
    end
end

local function add_pairs(map, slots)
    add("")
    local header, size = count, 0
    for key, value in next, map do
        add_value(key, slots + 4)
        add_value(value, slots + 3)
        size = size + 1
    end
    parts[header] = format(client_protocol() == 2 and "*%d\r\n" or "%%%d\r\n", client_protocol() == 2 and size * 2 or size)
end

local function add_members(set, slots)
    add("")
    local header, size = count, 0
    for member in next, set do
        add_value(member, slots + 3)
        size = size + 1
    end
    parts[header] = format(client_protocol() == 2 and "*%d\r\n" or "~%d\r\n", size)
end

local function add_array(array, slots)
    add("")
    local header, size = count, 0
    while true do
        local value = rawget(array, size + 1)
        if value == nil then
            break
        end
        if type(value) == "string" then
            add_bulk(value)
        else
            add_value(value, slots + 1)
        end
        size = size + 1
    end
    parts[header] = format("*%d\r\n", size)
end

local function add_table(value, slots)
    value = hidden[value] or value
    -- Tables that match none of the following cases are arrays. Without a metatable, that needs no calls of rawget.
    if getmetatable(value) == nil and not (value.err or value.ok or value.double or value.big_number
        or value.verbatim_string or value.map or value.set) then
        return add_array(value, slots)
    end
    if type(rawget(value, "err")) == "string" then
        return add_error(value)
    end
    local status = rawget(value, "ok")
    if type(status) == "string" then
        return add("+" .. one_line(until_nul(status)) .. "\r\n")
    end
    local number = rawget(value, "double")
    if type(number) == "number" then
        return add_double(number)
    end
    local digits = rawget(value, "big_number")
    if type(digits) == "string" then
        digits = one_line(digits)
        if client_protocol() == 2 then
            return add_bulk(digits)
        end
        return add("(" .. digits .. "\r\n")
    end
    local verbatim = rawget(value, "verbatim_string")
    if type(verbatim) == "table" then
        local kind, text = rawget(verbatim, "format"), rawget(verbatim, "string")
        if type(kind) == "string" and type(text) == "string" then
            return add_verbatim(text, kind)
        end
    end
    local map = rawget(value, "map")
    if type(map) == "table" then
        return add_pairs(hidden[map] or map, slots)
    end
    local set = rawget(value, "set")
    if type(set) == "table" then
        return add_members(hidden[set] or set, slots)
    end
    return add_array(value, slots)
end

function add_value(value, slots)
    if slots > SLOTS_MAX then
        count_error("ERR reached lua stack limit", false)
        return add("-ERR reached lua stack limit\r\n")
    end
    local kind = type(value)
    if kind == "string" then
        add_bulk(value)
    elseif kind == "number" then
        add(format(":%d\r\n", value))
    elseif kind == "table" then
        add_table(value, slots)
    elseif kind == "boolean" then
        if script_protocol() == 2 then
            if value then
                add(":1\r\n")
            else
                add_null()
            end
        elseif client_protocol() == 2 then
            add(value and ":1\r\n" or ":0\r\n")
        else
            add(value and "#t\r\n" or "#f\r\n")
        end
    else
        add_null()
    end
end

local function encode(value)
    parts, count, client_version = { "", "", "", "", "", "", "", "" }, 0, nil  -- A short reply needs no larger table.
    add_table(value, 2)
    local pieces = parts
    parts = nil
    return concat(pieces)
end

-- The compiled build encodes the usual tables in C (script_libraries.c).
sandbox.encode = sandbox.quick.accelerate and sandbox.quick.accelerate("reply", encode) or encode
