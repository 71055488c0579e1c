-- load and loadstring. They accept source text only and compile it into the environment of scripts.
--
-- No Lua code runs during parsing. The parser of Lua 5.1 does not protect the chunk name from the garbage collector
-- while it calls a reader function (CVE-2025-49844), so the sandbox only ever gives it a complete string.

local sandbox = ...

local byte, dump, format, getinfo = string.byte, string.dump, string.format, debug.getinfo
local concat, find, sub = table.concat, string.find, string.sub
local error, loadstring, pcall, setfenv, tostring, type = error, loadstring, pcall, setfenv, tostring, type
local base, environment = sandbox.base, sandbox.environment
local mismatch, pass_on_overflow, presentable, refuse_argument = sandbox.mismatch, sandbox.pass_on_overflow, sandbox.presentable, sandbox.refuse_argument
local safe_bytecode = python.as_function(sandbox.host.safe_bytecode)
local make_room_for = python.as_function(sandbox.host.make_room_for)

local NO_MEMORY = "not enough memory"
local FIRST_MEMORY_CHECK_BYTES = 65536

-- Returns the compiled code, in a form that cannot write beyond Lua's stack (varargs.py), or nil and an error.
local function admitted(chunk)
    local bytecode, problem = safe_bytecode(dump(chunk))
    if bytecode == false then
        return nil, NO_MEMORY
    elseif problem then
        return nil, format("%s:%s", getinfo(chunk, "S").short_src, problem)
    elseif bytecode then
        chunk, problem = loadstring(bytecode, sandbox.name)
    end
    if not chunk then
        return nil, problem
    end
    return setfenv(chunk, environment)
end

-- Compiles source text. A blank before text that begins like bytecode makes Lua parse it as source and refuse it.
local function compile(text, name)
    if byte(text) == 27 then
        text = " " .. text
    end
    -- The parser uses the name up to its first zero byte. Strings are interned, so `name` keeps that string alive.
    local zero = find(name, "\0", 1, true)
    if zero then
        name = sub(name, 1, zero - 1)
    end
    local chunk, failure = loadstring(text, name)
    if chunk then
        return admitted(chunk)
    end
    return nil, failure
end

local function is_text(value)
    return type(value) == "string" or type(value) == "number"
end

function base.loadstring(...)
    local text, name = ...
    if not is_text(text) then
        refuse_argument(1, mismatch("string", 1, ...))
    elseif name ~= nil and not is_text(name) then
        refuse_argument(2, mismatch("string", 2, ...))
    end
    return compile(tostring(text), tostring(name or text))
end

-- Returns the concatenated pieces of a reader. A piece that repeats takes almost no memory until the concatenation, so
-- the total size is checked against the memory limit each time it doubles.
local function read_all(reader)
    local pieces, size, next_check = {}, 0, FIRST_MEMORY_CHECK_BYTES
    local piece = reader()
    if piece == nil or piece == "" then -- Lua's own load looks ahead once, and ignores an end of input there.
        piece = reader()
    end
    while piece ~= nil and piece ~= "" do
        if not is_text(piece) then
            error("reader function must return a string", 0)
        end
        pieces[#pieces + 1] = piece
        size = size + #tostring(piece)
        if size > next_check then
            if not make_room_for(size) then
                error(NO_MEMORY, 0)
            end
            next_check = 2 * size
        end
        piece = reader()
    end
    return concat(pieces)
end

function base.load(...)
    local reader, name = ...
    if name ~= nil and not is_text(name) then
        refuse_argument(2, mismatch("string", 2, ...))
    elseif type(reader) ~= "function" then
        refuse_argument(1, mismatch("function", 1, ...))
    end
    local done, result = pcall(read_all, reader)
    if done then
        return compile(result, tostring(name or "=(load)"))
    end
    local failure = presentable(result)
    pass_on_overflow(failure)
    return nil, failure
end

sandbox.compile = compile
