-- The environment of scripts: the libraries of Redis. It uses Lua's own functions, except where one could
--
-- * catch the error with which the host stops a script,
-- * run for very long without an instruction, between which the host checks the time,
-- * overflow an integer or the C stack, or
-- * change anything that outlives the run.

local native = ...

local error, next, pcall, rawget, select, tostring, type, unpack = error, next, pcall, rawget, select, tostring, type, unpack
local concat, floor, sub = table.concat, math.floor, string.sub

-- As in Redis.
local VALUES_MAX = 8000
local JSON_DEPTH_MAX = 1000
-- The most elements that one call may move, which cannot be interrupted. A table with gaps can seem far longer than it is.
local ELEMENTS_MAX = 2 ^ 21
-- A native function always has room for this many arguments.
local DIRECT_ARGUMENTS_MAX = 256

-- Lua 5.1 does not collect when an allocation fails, and its incremental steps fall behind large strings. So it runs a whole
-- cycle whenever memory has grown by half.
collectgarbage("setstepmul", 0)
collectgarbage("setpause", 150)
collectgarbage("restart")

local function pick(library, names)
  local picked = {}
  for name in string.gmatch(names, "%S+") do picked[name] = library[name] end
  return picked
end

---- Arguments

-- The name of the running source.
local chunk_name

local function fail(message)
  error(chunk_name .. ":" .. native.script_line() .. ": " .. message, 0)
end

local function expect(kind, value)
  if type(value) ~= kind then fail("bad argument (" .. kind .. " expected, got " .. type(value) .. ")") end
  return value
end

local function text(value)
  return type(value) == "number" and tostring(value) or expect("string", value)
end

-- These two convert as C does on x86, to 64 and to 32 bits.
local function integer(value, default)
  if value == nil and default then return default end

  value = tonumber(value) or expect("number", value)
  return math.abs(value) < 2 ^ 63 and math.modf(value) or -2 ^ 63
end

local function int(value, default)
  value = integer(value, default) % 2 ^ 32
  return value < 2 ^ 31 and value or value - 2 ^ 32
end

-- Makes each call of a function run an instruction, even if it is written in C.
local function interruptible(callback)
  expect("function", callback)
  return function(first, second) return (callback(first, second)) end
end

---- Read-only tables

local contents_of = {}

local function refuse_write()
  fail("Attempt to modify a readonly table")
end

local function read_only(contents, metatable)
  local proxy = setmetatable({}, metatable or { __index = contents, __newindex = refuse_write, __metatable = false })
  contents_of[proxy] = contents
  return proxy
end

---- Base functions

local globals = pick(_G, "_VERSION assert error getmetatable ipairs rawequal select setmetatable tonumber tostring type")

local function message_of(value)
  return type(value) == "table" and type(rawget(value, "err")) == "string" and rawget(value, "err") or value
end

local function finish_pcall(handler, is_ok, ...)
  if is_ok then return true, ... end
  return false, (handler(native.caught((...))))
end

function globals.pcall(body, ...)
  return finish_pcall(message_of, pcall(body, ...))
end

-- The handler runs after the stack has unwound. Before that, the host's hook may be disabled.
function globals.xpcall(body, ...)
  if select("#", ...) == 0 then fail("bad argument #2 to 'xpcall' (value expected)") end

  local handler = ...
  local function handle(value)
    local is_ok, result = globals.pcall(handler, value)
    if is_ok then return result end
    return "error in error handling"
  end
  return finish_pcall(handle, pcall(body))
end

function globals.next(subject, key)
  return next(contents_of[subject] or subject, key)
end

function globals.pairs(subject)
  return contents_of[subject] and globals.next or next, expect("table", subject), nil
end

function globals.rawget(subject, ...)
  return rawget(contents_of[subject] or subject, ...)
end

function globals.rawset(subject, ...)
  if contents_of[subject] then refuse_write() end
  return rawset(subject, ...)
end

-- Lua's own overflows on indexes near 2^31 (CVE-2025-46817).
function globals.unpack(list, first, last)
  first = int(first, 1)
  last = int(last, #expect("table", list))
  if first > last then return end
  if last - first >= VALUES_MAX then fail("too many results to unpack") end
  -- Its three arguments count towards Lua's own limit.
  if last - first >= VALUES_MAX - 3 then return rawget(list, first), globals.unpack(list, first + 1, last) end
  if math.abs(first) < ELEMENTS_MAX then return unpack(list, first, last) end

  local copy = {}
  for index = first, last do copy[index - first + 1] = rawget(list, index) end
  return unpack(copy, 1, last - first + 1)
end

---- table

local tables = pick(table, "concat getn maxn setn")

-- Returns the position from which the elements of a list are to be moved.
local function shift_from(list, position)
  position = int(position)
  if #expect("table", list) - position > ELEMENTS_MAX then error("not enough memory", 0) end
  return position
end

function tables.insert(list, ...)
  if contents_of[list] then refuse_write() end
  if select("#", ...) ~= 2 then return table.insert(list, ...) end

  local position, value = ...
  return table.insert(list, shift_from(list, position), value)
end

function tables.remove(list, position)
  if position == nil then return table.remove(list) end
  return table.remove(list, int(position) > 0 and shift_from(list, position) or 0)
end

local function is_less(left, right)
  return left < right
end

function tables.sort(list, precedes)
  return table.sort(list, precedes == nil and is_less or interruptible(precedes))
end

for name, traverse in next, pick(table, "foreach foreachi") do
  tables[name] = function(subject, visit) return traverse(contents_of[subject] or subject, interruptible(visit)) end
end

---- string

local strings = pick(string, "byte char format len lower reverse sub upper")

function strings.rep(subject, count)
  count = int(count)
  return string.rep(subject, subject == "" and 0 or count)
end

local function start_of(subject, start)
  start = integer(start, 1)
  return math.max(1, math.min(start < 0 and #subject + start + 1 or start, #subject + 1))
end

local function finished(capture)
  if capture == false then fail("unfinished capture") end
  return capture
end

local function unpack_captures(captures)
  for index = 1, #captures do finished(captures[index]) end
  return unpack(captures)
end

local function captures_or_match(subject, first, last, captures)
  if not first then return nil end
  if #captures == 0 then return sub(subject, first, last) end
  return unpack_captures(captures)
end

function strings.find(subject, pattern, start, is_plain)
  subject = text(subject)
  local search = is_plain and native.find_plain or native.find
  local first, last, captures = search(subject, text(pattern), start_of(subject, start))
  if not first then return nil end
  return first, last, unpack_captures(captures)
end

function strings.match(subject, pattern, start)
  subject = text(subject)
  return captures_or_match(subject, native.match(subject, text(pattern), start_of(subject, start)))
end

function strings.gmatch(subject, pattern)
  local start = 1
  subject, pattern = text(subject), text(pattern)
  if sub(pattern, 1, 1) == "^" then pattern = "%" .. pattern end
  return function()
    if start > #subject + 1 then return end
    local first, last, captures = native.match(subject, pattern, start)
    start = first and math.max(first, last) + 1 or #subject + 2
    if first then return captures_or_match(subject, first, last, captures) end
  end
end

strings.gfind = strings.gmatch

local function expand(template, whole, captures, parts)
  local start = 1
  while true do
    local at = string.find(template, "%", start, true)
    parts[#parts + 1] = sub(template, start, at and at - 1 or -1)
    if not at then return end
    local escaped = at < #template and sub(template, at + 1, at + 1) or "\0"
    local index = tonumber(escaped)
    if index == 0 or (index == 1 and #captures == 0) then
      escaped = whole
    elseif index then
      escaped = text(finished(captures[index]) or fail("invalid capture index"))
    end
    parts[#parts + 1], start = escaped, at + 2
  end
end

function strings.gsub(subject, pattern, replacement, count_max)
  subject, pattern = text(subject), text(pattern)
  count_max = math.min(int(count_max, #subject + 1), sub(pattern, 1, 1) == "^" and 1 or #subject + 1)
  local kind, parts, start, count = type(replacement), {}, 1, 0
  if kind ~= "table" and kind ~= "function" then replacement = text(replacement) end
  while count < count_max and start <= #subject + 1 do
    local first, last, captures = native.match(subject, pattern, start)
    if not first then break end
    local whole = sub(subject, first, last)
    parts[#parts + 1] = sub(subject, start, first - 1)
    if kind == "table" then
      parts[#parts + 1] = text(replacement[finished(captures[1]) or whole] or whole)
    elseif kind == "function" then
      parts[#parts + 1] = text(replacement(captures_or_match(subject, first, last, captures)) or whole)
    else
      expand(replacement, whole, captures, parts)
    end
    if last < first then parts[#parts + 1] = sub(subject, first, first) end
    start, count = math.max(first, last) + 1, count + 1
  end
  parts[#parts + 1] = sub(subject, start)
  return concat(parts), count
end

---- math

local maths = pick(math, [[abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min mod modf pi
  pow rad sin sinh sqrt tan tanh]])

function maths.random(...)
  local fraction = native.random()
  local count = select("#", ...)
  if count == 0 then return fraction end
  if count > 2 then fail("wrong number of arguments") end

  local low = count == 2 and int((...)) or 1
  local high = int((select(count, ...)))
  if low > high then fail("bad argument #" .. count .. " to 'random' (interval is empty)") end
  return floor(fraction * (high - low + 1)) + low
end

function maths.randomseed(seed)
  native.seed(int(seed))
end

---- cjson

local cjson = { null = native.null, decode = native.decode_json }

-- The length of a table that is encoded as an array, or 0.
local function array_length(value)
  local length, count = 0, 0
  for key in next, value do
    if type(key) ~= "number" or key < 1 or key ~= floor(key) then return 0 end
    length, count = math.max(length, key), count + 1
  end
  if length > 10 and length > 2 * count then fail("Cannot serialise table: excessively sparse array") end
  return length
end

local function encode(value, depth, parts)
  local kind = type(value)
  if value == nil or rawequal(value, native.null) then
    parts[#parts + 1] = "null"
  elseif kind == "string" then
    parts[#parts + 1] = native.quote_json(value)
  elseif kind == "number" and value - value ~= 0 then
    fail("Cannot serialise number: must not be NaN or Inf")
  elseif kind == "number" or kind == "boolean" then
    parts[#parts + 1] = tostring(value)
  elseif kind ~= "table" then
    fail("Cannot serialise " .. kind .. ": type not supported")
  elseif depth > JSON_DEPTH_MAX then
    fail("Cannot serialise, excessive nesting (" .. depth .. ")")
  else
    local length, separator = array_length(value), "{"
    for index = 1, length do
      parts[#parts + 1] = index == 1 and "[" or ","
      encode(rawget(value, index), depth + 1, parts)
    end
    for key, member in next, length == 0 and value or {} do
      if type(key) ~= "string" and type(key) ~= "number" then
        fail("Cannot serialise " .. type(key) .. ": table key must be a number or string")
      end
      parts[#parts + 1], separator = separator, ","
      encode(text(key), depth, parts)
      parts[#parts + 1] = ":"
      encode(member, depth + 1, parts)
    end
    parts[#parts + 1] = length > 0 and "]" or separator == "{" and "{}" or "}"
  end
end

function cjson.encode(...)
  if select("#", ...) ~= 1 then fail("bad argument #1 to 'encode' (expected 1 argument)") end

  local parts = {}
  encode((...), 1, parts)
  return concat(parts)
end

---- redis

local redis = { LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3 }
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_REPLICA, redis.REPL_SLAVE, redis.REPL_ALL = 0, 1, 2, 2, 3
-- The first version of Valkey with the global `server`.
redis.SERVER_NAME, redis.VALKEY_VERSION, redis.VALKEY_VERSION_NUM = "henge", "7.2.5", 0x70205

local function set_version(library, is_serial)
  library.REDIS_VERSION = is_serial and "7.4.0" or "7.0.0"
  library.REDIS_VERSION_NUM = is_serial and 0x70400 or 0x70000
end

-- A script that passes too many arguments to a native function starts over with these instead.
local listed = {}
for name, is_protected in next, { call = false, pcall = true } do
  listed[name] = function(...)
    local count = select("#", ...)
    if count <= DIRECT_ARGUMENTS_MAX then return native[name](...) end
    return native.call_list({ count = count, is_protected = is_protected, ... })
  end
end

local function refuse(message)
  error({ err = "ERR " .. message })
end

-- Refuses a call that Redis accepts.
local function lack(message)
  native.diverge()
  refuse(message)
end

function redis.error_reply(message, ...)
  if type(message) ~= "string" or select("#", ...) > 0 then return { err = "ERR wrong number or type of arguments" } end
  if sub(message, 1, 1) == "-" then message = sub(message, 2) end

  message = sub(message, 1, (string.find(message, "\0", 1, true) or 0) - 1)
  local space = string.find(message, " ", 1, true)
  local code = space and sub(message, 1, space) or "ERR "
  return { err = code .. (strings.match(message, "^[\r\n]*(.*[^\r\n])", (space or 0) + 1) or "") }
end

function redis.status_reply(message, ...)
  return type(message) == "string" and select("#", ...) == 0 and { ok = message } or redis.error_reply()
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then refuse("wrong number of arguments") end

  local subject = ...
  return native.sha1((type(subject) == "string" or type(subject) == "number") and subject or "")
end

function redis.setresp(...)
  if select("#", ...) ~= 1 then refuse("redis.setresp() requires one argument.") end

  local version = int(tonumber((...)), 0)
  if version ~= 2 and version ~= 3 then refuse("RESP version must be 2 or 3.") end
  native.use_resp3(version == 3)
end

function redis.set_repl(...)
  if select("#", ...) ~= 1 then refuse("redis.set_repl() requires one argument.") end
  if int(tonumber((...)), 0) ~= redis.REPL_ALL then lack("all writes of a script are replicated") end
end

function redis.replicate_commands() return true end

redis.acl_check_cmd = native.acl_check_cmd

function redis.log(...)
  if select("#", ...) < 2 then refuse("redis.log() requires two arguments or more.") end

  local level = int(tonumber((...)) or refuse("First argument must be a number (log level)."))
  if level < redis.LOG_DEBUG or level > redis.LOG_WARNING then refuse("Invalid log level.") end
end

---- Runs

local libraries = {
  table = tables, string = strings, math = maths, cjson = cjson, redis = redis,
  bit = native.bit, cmsgpack = native.cmsgpack, struct = native.struct,
}

-- Some version of Redis may have any member that a library lacks. But scripts look for fields such as `err` in any reply, and the
-- fields of a string are those of its library.
local function missing_member(library, name)
  if library ~= strings or name == "dump" then native.diverge() end
end

for name, library in next, libraries do
  globals[name] = read_only(setmetatable(library, { __index = missing_member }))
end

globals.server = globals.redis

local string_metatable = getmetatable("")
string_metatable.__index = strings
string_metatable.__metatable = read_only({ __index = globals.string })

-- The globals that only Redis or Valkey has. Any other missing one is a mistake in the script.
local withheld = {
  collectgarbage = true, coroutine = true, gcinfo = true, getfenv = true, load = true, loadstring = true, newproxy = true,
  os = true, print = true, setfenv = true,
}

local function missing_global(_, name)
  if withheld[name] then native.diverge() end
  fail("Script attempted to access nonexistent global variable '" .. text(name) .. "'")
end

local environment_metatable = { __index = globals, __newindex = refuse_write, __metatable = false }
local environment = read_only(setmetatable(globals, { __index = missing_global }), environment_metatable)
globals._G = environment

-- Calls a function, and returns its result, or nil and its error.
local function protect(body)
  local is_ok, result = xpcall(body, native.record_line)
  if is_ok then return result end

  result = native.caught(result)
  if type(result) ~= "table" then return nil, "ERR " .. tostring(result) end
  return nil, type(message_of(result)) == "string" and message_of(result) or "ERR unknown error"
end

---- Function libraries

-- Takes the arguments of `register_function` while the top level of a library runs.
local register

-- As in Redis, the top level has only these globals. So it registers the same functions in every run, at every peer.
local loader = pick(redis, "LOG_DEBUG LOG_VERBOSE LOG_NOTICE LOG_WARNING log SERVER_NAME VALKEY_VERSION VALKEY_VERSION_NUM")
set_version(loader, true)

function loader.register_function(...)
  if not register then refuse("server.register_function can only be called on FUNCTION LOAD command") end
  register(...)
end

local loader_globals = { redis = read_only(setmetatable(loader, { __index = missing_global })) }
loader_globals.server = loader_globals.redis
setmetatable(loader_globals, { __index = missing_global })

-- Runs the top level of a library. Returns its error, if any.
local function load_library(library, visit)
  register, environment_metatable.__index = visit, loader_globals
  local _, message = protect(library)
  register, environment_metatable.__index = nil, globals
  return message
end

local function require_text(value, what)
  if type(value) ~= "string" and type(value) ~= "number" then refuse(what .. " server.register_function must be a string") end
  return tostring(value)
end

local known_flags = {
  ["no-writes"] = true, ["allow-oom"] = true, ["allow-stale"] = true, ["no-cluster"] = true, ["allow-cross-slot-keys"] = true,
}

local function parse_flags(list)
  if type(list) ~= "table" then
    refuse("flags argument to server.register_function must be a table representing function flags")
  end

  local flags = {}
  for _, flag in ipairs(list) do
    if type(flag) ~= "string" or not known_flags[string.lower(flag)] then refuse("unknown flag given") end
    flags[string.lower(flag)] = true
  end
  return flags
end

local function parse_named_arguments(arguments)
  if type(arguments) ~= "table" then
    refuse("calling server.register_function with a single argument is only applicable to Lua table (representing named "
      .. "arguments).")
  end

  local parsed = { flags = {} }
  for key, value in next, arguments do
    if type(key) ~= "string" and type(key) ~= "number" then
      refuse("named argument key given to server.register_function is not a string")
    end

    key = string.lower(key)
    if key == "function_name" then
      parsed.name = require_text(value, "function_name argument given to")
    elseif key == "description" then
      parsed.description = require_text(value, "description argument given to")
    elseif key == "flags" then
      parsed.flags = parse_flags(value)
    elseif key ~= "callback" then
      refuse("unknown argument given to server.register_function")
    elseif type(value) == "function" then
      parsed.callback = value
    else
      refuse("callback argument given to server.register_function must be a function")
    end
  end

  if not parsed.name then refuse("server.register_function must get a function name argument") end
  if not parsed.callback then refuse("server.register_function must get a callback argument") end
  return parsed
end

-- Returns the name, callback, description and flags in the arguments of `register_function`.
local function parse_registration(...)
  if select("#", ...) == 1 then return parse_named_arguments((...)) end
  if select("#", ...) ~= 2 then refuse("wrong number of arguments to server.register_function") end

  local name, callback = ...
  name = require_text(name, "first argument to")
  if type(callback) ~= "function" then refuse("second argument to server.register_function must be a function") end
  return { name = name, callback = callback, flags = {} }
end

---- Entry points, which return their result, or nil and the error of the script

-- Lists the functions of a compiled library.
local function inspect(library)
  chunk_name = "user_function"
  local registered = {}
  local message = load_library(library, function(...) registered[#registered + 1] = parse_registration(...) end)
  if message then return nil, message end
  return registered
end

-- Each call gets a new instance of its library, so no upvalue has a trace of an earlier call.
local function run_function(library, position, keys, args)
  chunk_name = "user_function"
  local callback
  local message = load_library(library, function(...)
    position = position - 1
    if position == 0 then callback = parse_registration(...).callback end
  end)
  if message then return nil, message end
  return protect(function() return (callback(keys, args)) end)
end

-- Runs a compiled script, or the function at a position of a compiled library.
local function run(chunk, position, keys, args, lists_arguments, is_serial)
  local commands = lists_arguments and listed or native
  redis.call = commands.call
  redis.pcall = commands.pcall
  set_version(redis, is_serial)
  if position then return run_function(chunk, position, keys, args) end

  chunk_name = "user_script"
  globals.KEYS, globals.ARGV = keys, args
  local result, message = protect(chunk)
  globals.KEYS, globals.ARGV = nil, nil
  return result, message
end

return run, inspect, environment
