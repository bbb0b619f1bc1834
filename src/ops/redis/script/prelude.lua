-- The environment of scripts: the libraries of Redis and Lua 5.1, on Lua 5.4. Three rules keep a script within its limits:
--
-- * No C function may call a script's code, since the interpreter cannot yield from there. So none gets a function, or reads
--   a script's table through its metatable.
-- * No C function may take longer than to copy its arguments. The others are written in Lua, or are requests to the host.
-- * Nothing that outlives a run can be changed by it.
--
-- The numbers that scripts compute with are floats, as in Lua 5.1, so that they do not wrap around.

local REQUEST, NULL, LONG_STRING_BYTES, script_line, is_stuck = ...

local yield = coroutine.yield
local error, getmetatable, next, rawequal, rawget, rawlen, rawset = error, getmetatable, next, rawequal, rawget, rawlen, rawset
local select, setmetatable, tonumber, tostring, type, xpcall = select, setmetatable, tonumber, tostring, type, xpcall
local format, sub, match, pack, unpack = string.format, string.sub, string.match, table.pack, table.unpack
local concat, floor, ceil, tointeger = table.concat, math.floor, math.ceil, math.tointeger

-- As in Redis.
local VALUES_MAX = 7999
local JSON_DEPTH_MAX = 1000

---- Conversions

local function text(value)
  local kind = type(value)
  if kind == "string" then return value end
  if kind == "number" then return format("%.14g", value) end
  error("bad argument (string expected, got " .. kind .. ")")
end

local function to_number(value, base)
  if base == nil or base == 10 then value = tonumber(value) else value = tonumber(text(value), base) end
  return value and value * 1.0
end

local function number(value)
  return to_number(value) or error("bad argument (number expected, got " .. type(value) .. ")")
end

local function truncate(value)
  return value < 0 and ceil(value) or floor(value)
end

local function integer(value, default)
  if value == nil and default then return default end
  return tointeger(truncate(number(value))) or math.mininteger
end

-- A table's metatable as the script sees it, and a field of that.
local function metatable_of(value)
  local shim = type(value) == "table" and getmetatable(value)
  return shim and shim.original or nil
end

local function metamethod(value, name)
  local metatable = metatable_of(value)
  return metatable and rawget(metatable, name)
end

local function to_string(value)
  if type(value) == "number" then return text(value) end
  local handler = metamethod(value, "__tostring")
  if handler then return (handler(value)) end
  return tostring(value)
end

-- Takes the result of a request, which is true and its values, or false and an error.
local function checked(is_ok, ...)
  if is_ok then return ... end
  error((...))
end

-- Every function that can lengthen a string passes it through here.
local function built(result)
  if #result > LONG_STRING_BYTES then yield(REQUEST.LONG_STRING, result) end
  return result
end

---- Read-only tables

local contents_of = {}

local function refuse_write()
  error("Attempt to modify a readonly table")
end

local function read_only(contents)
  local proxy = setmetatable({}, { __index = contents, __newindex = refuse_write, __metatable = false })
  contents_of[proxy] = contents
  return proxy
end

local function readable(value)
  if type(value) ~= "table" then error("bad argument #1 (table expected, got " .. type(value) .. ")") end
  return contents_of[value] or value
end

local function writable(value)
  if not rawequal(readable(value), value) then refuse_write() end
  return value
end

---- Concatenation. The host rewrites `a .. b` as `a .. JOIN .. b`, since Lua 5.4 would print the number 5 as "5.0".

local JOIN, right_operand = {}, nil
contents_of[JOIN] = {}

local function join(left, right)
  if rawequal(left, JOIN) then
    right_operand = right
    return JOIN
  end
  right, right_operand = right_operand, nil
  local left_kind, right_kind = type(left), type(right)
  local is_left_text = left_kind == "string" or left_kind == "number"
  if is_left_text and (right_kind == "string" or right_kind == "number") then return built(text(left) .. text(right)) end
  local handler = metamethod(left, "__concat") or metamethod(right, "__concat")
  if handler then return (handler(left, right)) end
  error("attempt to concatenate a " .. (is_left_text and right_kind or left_kind) .. " value")
end

setmetatable(JOIN, { __concat = join, __newindex = refuse_write, __metatable = false })

---- Metatables. The interpreter gets a shim that calls the script's metamethods of Lua 5.1. With the script's own table, it would
-- run `__gc` where it cannot yield, and take quadratic time to collect a weak table.

local forwarders, shims = { __concat = join }, nil

for name in string.gmatch("__add __sub __mul __div __mod __pow __unm __lt __le", "%S+") do
  forwarders[name] = function(left, right)
    local handler = metamethod(left, name) or metamethod(right, name)
    if handler then return handler(left, right) end
    if name == "__le" then return not forwarders.__lt(right, left) end
    error(name == "__lt" and "attempt to compare two table values" or "attempt to perform arithmetic on a table value")
  end
end

function forwarders.__eq(left, right)
  local handler = metamethod(left, "__eq")
  return handler and rawequal(handler, metamethod(right, "__eq")) and handler(left, right)
end

function forwarders.__call(subject, ...)
  return (metamethod(subject, "__call") or error("attempt to call a table value"))(subject, ...)
end

function forwarders.__index(subject, key)
  local handler = metamethod(subject, "__index")
  if type(handler) == "function" then return (handler(subject, key)) end
  return handler and handler[key]
end

function forwarders.__newindex(subject, key, value)
  local handler = metamethod(subject, "__newindex")
  if type(handler) == "function" then return handler(subject, key, value) end
  if handler then handler[key] = value else rawset(subject, key, value) end
end

local function shim_for(metatable)
  shims = shims or {}
  if not shims[metatable] then
    local shim = { original = metatable }
    for name, forwarder in next, forwarders do shim[name] = forwarder end
    shims[metatable] = shim
  end
  return shims[metatable]
end

---- Errors

local error_line

-- The message handler. It names the script's line in place of one of this file.
local function locate(value)
  error_line = script_line()
  local prefix = type(value) == "string" and match(value, "^prelude:%d+: ")
  if prefix then return "user_script:" .. error_line .. ": " .. sub(value, #prefix + 1, LONG_STRING_BYTES) end
  return type(value) == "string" and sub(value, 1, LONG_STRING_BYTES) or value
end

-- Ends the run if an error is that of a limit.
local function check_limits(value)
  if is_stuck() then error(value, 0) end
  if value == "not enough memory" then yield(REQUEST.OUT_OF_MEMORY) end
  if type(value) == "string" and (value == "error in error handling" or sub(value, -14) == "stack overflow") then
    yield(REQUEST.STACK_OVERFLOW)
  end
end

local function finish_pcall(handler, is_ok, ...)
  if is_ok then return true, ... end
  check_limits((...))
  return false, (handler((...)))
end

local function message_of(value)
  return type(value) == "table" and type(rawget(value, "err")) == "string" and rawget(value, "err") or value
end

---- Base functions

local globals = { _VERSION = "Lua 5.1", assert = assert, error = error, rawequal = rawequal, type = type }
globals.tonumber, globals.tostring = to_number, to_string

function globals.pcall(...)
  if select("#", ...) == 0 then error("bad argument #1 to 'pcall' (value expected)") end
  return finish_pcall(message_of, xpcall((...), locate, select(2, ...)))
end

-- The handler runs after the stack has unwound, where it can yield.
function globals.xpcall(body, handler)
  return finish_pcall(handler, xpcall(body, locate))
end

function globals.select(index, ...)
  if index == "#" then return select("#", ...) + 0.0 end
  return select(integer(index), ...)
end

function globals.next(subject, key)
  return next(readable(subject), key)
end

function globals.pairs(subject)
  return contents_of[subject] and globals.next or next, readable(subject) and subject, nil
end

local function next_element(list, index)
  local value = rawget(list, index + 1)
  if value ~= nil then return index + 1.0, value end
end

function globals.ipairs(list)
  return next_element, readable(list) and list, 0.0
end

function globals.rawget(subject, key)
  return rawget(readable(subject), key)
end

function globals.rawset(subject, key, value)
  return rawset(writable(subject), key, value)
end

function globals.getmetatable(subject)
  local disguise = metamethod(subject, "__metatable")
  if disguise ~= nil then return disguise end
  return metatable_of(subject)
end

function globals.setmetatable(subject, metatable)
  if metatable ~= nil and type(metatable) ~= "table" then error("bad argument #2 to 'setmetatable' (nil or table expected)") end
  if metamethod(subject, "__metatable") ~= nil then error("cannot change a protected metatable") end
  return setmetatable(writable(subject), metatable and shim_for(metatable))
end

function globals.unpack(list, first, last)
  list = readable(list)
  first, last = integer(first, 1), integer(last, rawlen(list))
  if last + 0.0 - first >= VALUES_MAX then error("too many results to unpack") end
  local copy = {}
  for index = first, last do copy[index - first + 1] = rawget(list, index) end
  return unpack(copy, 1, first <= last and last - first + 1 or 0)
end

---- table

local tables = {}

function tables.getn(list)
  return rawlen(readable(list)) + 0.0
end

function tables.maxn(list)
  local largest = 0.0
  for key in next, readable(list) do
    if type(key) == "number" and key > largest then largest = key + 0.0 end
  end
  return largest
end

function tables.insert(list, ...)
  local free, count = rawlen(writable(list)) + 1, select("#", ...)
  if count ~= 1 and count ~= 2 then error("wrong number of arguments to 'insert'") end
  local position, value = free, select(count, ...)
  if count == 2 then position = integer((...)) end
  for index = free, position + 1, -1 do rawset(list, index, rawget(list, index - 1)) end
  rawset(list, position, value)
end

function tables.remove(list, position)
  local length = rawlen(writable(list))
  position = integer(position, length)
  if position < 1 or position > length then return end
  local removed = rawget(list, position)
  for index = position, length - 1 do rawset(list, index, rawget(list, index + 1)) end
  rawset(list, length, nil)
  return removed
end

function tables.concat(list, separator, first, last)
  local parts = {}
  list = readable(list)
  for index = integer(first, 1), integer(last, rawlen(list)) do
    local value = rawget(list, index)
    if type(value) ~= "string" and type(value) ~= "number" then
      error("invalid value (" .. type(value) .. ") at index " .. index .. " in table for 'concat'")
    end
    parts[#parts + 1] = text(value)
  end
  return built(concat(parts, text(separator or "")))
end

local function is_less(left, right)
  return left < right
end

-- A bottom-up merge sort.
function tables.sort(list, precedes)
  local length, from, to, width = rawlen(writable(list)), {}, {}, 1
  precedes = precedes or is_less
  for index = 1, length do from[index] = rawget(list, index) end
  while width < length do
    for start = 1, length, 2 * width do
      local middle, stop = math.min(start + width, length + 1), math.min(start + 2 * width, length + 1)
      local left, right = start, middle
      for index = start, stop - 1 do
        if left < middle and (right == stop or not precedes(from[right], from[left])) then
          to[index], left = from[left], left + 1
        else
          to[index], right = from[right], right + 1
        end
      end
    end
    from, to, width = to, from, 2 * width
  end
  for index = 1, length do rawset(list, index, from[index]) end
end

---- string

local strings = {}

for _, name in next, { "lower", "upper", "reverse" } do
  local convert = string[name]
  strings[name] = function(subject) return built(convert(text(subject))) end
end

function strings.len(subject)
  return #text(subject) + 0.0
end

function strings.sub(subject, first, last)
  return sub(text(subject), integer(first), integer(last, -1))
end

function strings.byte(subject, first, last)
  first = integer(first, 1)
  local slice = sub(text(subject), first, integer(last, first))
  if #slice > VALUES_MAX then error("string slice too long") end
  return string.byte(slice, 1, -1)
end

function strings.char(...)
  local codes = pack(...)
  for index = 1, codes.n do codes[index] = integer(codes[index]) end
  return string.char(unpack(codes, 1, codes.n))
end

function strings.rep(subject, count)
  subject = text(subject)
  return subject == "" and "" or built(string.rep(subject, integer(count)))
end

function strings.format(template, ...)
  local values, index = pack(...), 0
  template = text(template)
  for conversion in string.gmatch(template, "%%[-+ #.%d]*(.?)") do
    if conversion ~= "%" then
      index = index + 1
      if index > values.n then break end
      if conversion == "s" or conversion == "q" then
        values[index] = text(values[index])
      elseif match(conversion, "[cdiouxX]") then
        values[index] = integer(values[index])
      elseif match(conversion, "[eEfgG]") then
        values[index] = number(values[index])
      else
        error("invalid option '%" .. conversion .. "' to 'format'")
      end
    end
  end
  return built(format(template, unpack(values, 1, index)))
end

-- Returns the first and last position of a match and a list of its captures, or nothing.
local function search(request, subject, pattern, start)
  return checked(yield(request, subject, pattern, start))
end

local function start_of(subject, start)
  start = integer(start, 1)
  return math.max(1, math.min(start < 0 and #subject + start + 1 or start, #subject + 1))
end

local function captures_or_match(subject, first, last, captures)
  if not first then return nil end
  if #captures == 0 then return sub(subject, first, last) end
  return unpack(captures)
end

function strings.find(subject, pattern, start, is_plain)
  subject = text(subject)
  local request = is_plain and REQUEST.FIND_PLAIN or REQUEST.FIND
  local first, last, captures = search(request, subject, text(pattern), start_of(subject, start))
  if not first then return nil end
  return first, last, unpack(captures)
end

function strings.match(subject, pattern, start)
  subject = text(subject)
  return captures_or_match(subject, search(REQUEST.MATCH, subject, text(pattern), start_of(subject, start)))
end

function strings.gmatch(subject, pattern)
  local start = 1
  subject, pattern = text(subject), text(pattern)
  if sub(pattern, 1, 1) == "^" then pattern = "%" .. pattern end
  return function()
    if start > #subject + 1 then return nil end
    local first, last, captures = search(REQUEST.MATCH, subject, pattern, start)
    start = first and math.max(first, last) + 1 or #subject + 2
    return captures_or_match(subject, first, last, captures)
  end
end

strings.gfind = strings.gmatch

local function expand(template, whole, captures, parts)
  local start = 1
  while true do
    local at = string.find(template, "%", start, true)
    parts[#parts + 1] = sub(template, start, at and at - 1 or -1)
    if not at then return end
    local escaped = sub(template, at + 1, at + 1)
    local index = tonumber(escaped)
    if index == 0 or (index == 1 and #captures == 0) then
      escaped = whole
    elseif index then
      escaped = text(captures[index] or error("invalid capture index"))
    end
    parts[#parts + 1], start = escaped, at + 2
  end
end

function strings.gsub(subject, pattern, replacement, count_max)
  subject, pattern = text(subject), text(pattern)
  count_max = math.min(integer(count_max, #subject + 1), sub(pattern, 1, 1) == "^" and 1 or #subject + 1)
  local kind, parts, start, count = type(replacement), {}, 1, 0.0
  if kind ~= "table" and kind ~= "function" then replacement = text(replacement) end
  while count < count_max and start <= #subject + 1 do
    local first, last, captures = search(REQUEST.MATCH, subject, pattern, start)
    if not first then break end
    local whole = sub(subject, first, last)
    parts[#parts + 1] = sub(subject, start, first - 1)
    if kind == "table" then
      parts[#parts + 1] = text(replacement[captures[1] or whole] or whole)
    elseif kind == "function" then
      parts[#parts + 1] = text(replacement(captures_or_match(subject, first, last, captures)) or whole)
    else
      expand(replacement, whole, captures, parts)
    end
    if last < first then parts[#parts + 1] = sub(subject, first, first) end
    start, count = math.max(first, last) + 1, count + 1
  end
  parts[#parts + 1] = sub(subject, start)
  return built(concat(parts)), count
end

local string_metatable = getmetatable("")
string_metatable.__index = strings

local function operand(value)
  return to_number(value) or error("attempt to perform arithmetic on a " .. type(value) .. " value")
end

function string_metatable.__add(left, right) return operand(left) + operand(right) end
function string_metatable.__sub(left, right) return operand(left) - operand(right) end
function string_metatable.__mul(left, right) return operand(left) * operand(right) end
function string_metatable.__div(left, right) return operand(left) / operand(right) end
function string_metatable.__mod(left, right) return operand(left) % operand(right) end
function string_metatable.__pow(left, right) return operand(left) ^ operand(right) end
function string_metatable.__unm(value) return -operand(value) end
string_metatable.__idiv = nil

---- math

local maths = { huge = math.huge, pi = math.pi }

for name in string.gmatch("abs acos asin atan ceil cos cosh deg exp floor log log10 rad sin sinh sqrt tan tanh", "%w+") do
  local compute = math[name]
  maths[name] = function(value) return compute(number(value)) + 0.0 end
end

for name in string.gmatch("atan2 fmod ldexp pow", "%w+") do
  local compute = math[name]
  maths[name] = function(left, right) return compute(number(left), number(right)) end
end

for name in string.gmatch("frexp modf", "%w+") do
  local compute = math[name]
  maths[name] = function(value) return compute(number(value)) end
end

for name in string.gmatch("max min", "%w+") do
  local choose = math[name]
  maths[name] = function(result, ...)
    local others = pack(...)
    result = number(result)
    for index = 1, others.n do result = choose(result, number(others[index])) end
    return result
  end
end

maths.mod = maths.fmod

function maths.random(low, high)
  if low == nil then return math.random() end
  if high == nil then low, high = 1, low end
  return math.random(integer(low), integer(high)) + 0.0
end

function maths.randomseed(seed)
  math.randomseed(integer(seed))
end

---- bit

local bit = {}

local function bits(value)
  return (tointeger(floor(number(value) % 0x100000000 + 0.5)) or 0) & 0xffffffff
end

local function signed(value)
  return ((value & 0xffffffff ~ 0x80000000) - 0x80000000) + 0.0
end

local function fold(combine)
  return function(result, ...)
    local others = pack(...)
    result = bits(result)
    for index = 1, others.n do result = combine(result, bits(others[index])) end
    return signed(result)
  end
end

bit.band = fold(function(left, right) return left & right end)
bit.bor = fold(function(left, right) return left | right end)
bit.bxor = fold(function(left, right) return left ~ right end)
function bit.tobit(value) return signed(bits(value)) end
function bit.bnot(value) return signed(~bits(value)) end
function bit.lshift(value, count) return signed(bits(value) << (bits(count) & 31)) end
function bit.rshift(value, count) return signed(bits(value) >> (bits(count) & 31)) end
function bit.arshift(value, count) return signed(tointeger(signed(bits(value))) >> (bits(count) & 31)) end

function bit.tohex(value, digits)
  digits = integer(digits, 8)
  return sub(format(digits < 0 and "%08X" or "%08x", bits(value)), 9 - math.min(math.abs(digits), 8))
end

---- cjson

local cjson = { null = NULL }

-- The length of a table that is encoded as an array, or 0.
local function array_length(value)
  local length, count = 0, 0
  for key in next, value do
    if math.type(key) ~= "integer" or key < 1 then return 0 end
    length, count = math.max(length, key), count + 1
  end
  if length > 10 and length > 2 * count then error("Cannot serialise table: excessively sparse array") end
  return length
end

local function encode(value, depth, parts)
  local kind = type(value)
  if value == nil or rawequal(value, NULL) then
    parts[#parts + 1] = "null"
  elseif kind == "string" then
    parts[#parts + 1] = built(checked(yield(REQUEST.QUOTE_JSON, value)))
  elseif kind == "number" and value - value ~= 0 then
    error("Cannot serialise number: must not be NaN or Inf")
  elseif kind == "number" or kind == "boolean" then
    parts[#parts + 1] = to_string(value)
  elseif kind ~= "table" then
    error("Cannot serialise " .. kind .. ": type not supported")
  elseif depth > JSON_DEPTH_MAX then
    error("Cannot serialise, excessive nesting (" .. depth .. ")")
  else
    local length, separator = array_length(value), "{"
    for index = 1, length do
      parts[#parts + 1] = index == 1 and "[" or ","
      encode(rawget(value, index), depth + 1, parts)
    end
    for key, member in next, length == 0 and value or {} do
      if type(key) ~= "string" and type(key) ~= "number" then
        error("Cannot serialise " .. type(key) .. ": table key must be a number or string")
      end
      parts[#parts + 1], separator = separator, ","
      encode(text(key), depth, parts)
      parts[#parts + 1] = ":"
      encode(member, depth + 1, parts)
    end
    parts[#parts + 1] = length > 0 and "]" or separator == "{" and "{}" or "}"
  end
end

function cjson.encode(value)
  local parts = {}
  encode(value, 1, parts)
  return built(concat(parts))
end

function cjson.decode(json)
  return checked(yield(REQUEST.DECODE_JSON, text(json)))
end

---- redis

local redis = { LOG_DEBUG = 0.0, LOG_VERBOSE = 1.0, LOG_NOTICE = 2.0, LOG_WARNING = 3.0 }
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_REPLICA, redis.REPL_SLAVE, redis.REPL_ALL = 0.0, 1.0, 2.0, 2.0, 3.0
redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = "7.0.0", 0x70000 + 0.0

local function command(request, ...)
  local args = pack(...)
  if args.n > VALUES_MAX + 1 then return false, { err = "ERR too many arguments for this redis lib call" } end
  for index = 1, args.n do
    if type(args[index]) == "number" then args[index] = format("%.17g", args[index]) end
  end
  return yield(request, args)
end

function redis.call(...)
  return checked(command(REQUEST.CALL, ...))
end

function redis.pcall(...)
  return (select(2, command(REQUEST.PROTECTED_CALL, ...)))
end

function redis.error_reply(message)
  if type(message) ~= "string" then return { err = "ERR wrong number or type of arguments" } end
  if sub(message, 1, 1) == "-" then message = sub(message, 2) end
  return { err = string.find(message, " ", 1, true) and message or "ERR " .. message }
end

function redis.status_reply(message)
  return type(message) == "string" and { ok = message } or redis.error_reply()
end

function redis.sha1hex(subject)
  return checked(yield(REQUEST.SHA1, text(subject)))
end

function redis.setresp(version)
  if version ~= 2 then error({ err = "ERR redis.setresp supports only version 2" }) end
end

function redis.set_repl(targets)
  if targets ~= redis.REPL_ALL then error({ err = "ERR all writes of a script are replicated" }) end
end

function redis.replicate_commands() return true end
function redis.log() end

---- Runs

for name, library in next, { table = tables, string = strings, math = maths, bit = bit, cjson = cjson, redis = redis } do
  globals[name] = read_only(library)
end

local environment = read_only(setmetatable(globals, {
  __index = function(_, name) error("Script attempted to access nonexistent global variable '" .. text(name) .. "'") end,
}))
globals._G = environment

-- Runs a compiled script, and ends with the request that has its result.
local function run(script, keys, args, seed)
  globals.KEYS, globals.ARGV, right_operand, error_line = keys, args, nil, 0
  math.randomseed(seed)
  local is_ok, result = xpcall(script, locate, JOIN)
  globals.KEYS, globals.ARGV, shims = nil, nil, nil
  if is_ok then return REQUEST.RETURN, result end
  check_limits(result)
  if type(result) == "number" then result = text(result) end
  if type(result) ~= "table" then return REQUEST.FAIL, "ERR " .. tostring(result), error_line end
  return REQUEST.FAIL, type(message_of(result)) == "string" and message_of(result) or "ERR unknown error", error_line
end

return run, environment
