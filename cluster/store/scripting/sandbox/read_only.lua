-- Tables that scripts cannot change. The environment of scripts is one of them.
--
-- They are read-only because all scripts share them: one script could otherwise change what the next one sees.

local sandbox = ...

local error, match, select, setmetatable, tostring, type = error, string.match, select, setmetatable, tostring, type

local READ_ONLY = "Attempt to modify a readonly table"

-- Empty table that scripts get -> real table.
local hidden = setmetatable({}, { __mode = "k" })
-- Empty table that scripts get -> result of getmetatable.
local shown_metatable = setmetatable({}, { __mode = "k" })

local function refuse_assignment()
    error(READ_ONLY, 2)
end

-- Returns a read-only table that shows `contents`, and its metatable.
local function protect(contents)
    local view = {}
    local metatable = { __index = contents, __newindex = refuse_assignment }
    hidden[view] = contents
    return setmetatable(view, metatable), metatable
end

local function no_such_global(_, name)
    if name == "(select)" then -- For the code of varargs.py. A real entry would appear in pairs(_G).
        return select
    elseif type(name) ~= "string" and type(name) ~= "number" then
        error("Second argument to luaProtectedTableError must be a string or number", 2)
    end
    error("Script attempted to access nonexistent global variable '" .. match(tostring(name), "^%Z*") .. "'", 2)
end

-- Makes reading a name that is not in `contents` an error.
local function refuse_unknown(contents)
    return setmetatable(contents, { __index = no_such_global })
end

local function refuse_read_only(target)
    if hidden[target] then
        error(READ_ONLY, 0)
    end
end

local globals = {}
local environment, environment_metatable = protect(globals)
shown_metatable[environment] = protect({ __index = no_such_global })

sandbox.hidden, sandbox.shown_metatable = hidden, shown_metatable
sandbox.protect, sandbox.refuse_unknown, sandbox.refuse_read_only = protect, refuse_unknown, refuse_read_only
sandbox.globals, sandbox.environment, sandbox.environment_metatable = globals, environment, environment_metatable
