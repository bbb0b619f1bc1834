//! Random Lua expressions, and calls of every library function, for comparison with Redis.

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;

/// Lists the functions that a script can reach by name. Valkey's `server` is left out as long as it is only another name for `redis`.
pub const LIST_FUNCTIONS: &str = "local names = {} for name, value in pairs(_G) do \
    if type(value) == 'function' then names[#names + 1] = name end \
    local is_alias = name == '_G' or (name == 'server' and value == redis) \
    for field, member in pairs(type(value) == 'table' and not is_alias and value or {}) do \
    if type(member) == 'function' then names[#names + 1] = name .. '.' .. field end end end return names";

/// Shows values exactly, and tables in the order of `pairs`. The messages of errors may differ, and so may the sign of a NaN.
/// Redis also marks some errors with a field for its own statistics.
const HEADER: &str = "local function show(v) \
    if type(v) == 'number' then return v ~= v and 'nan' or string.format('%.17g', v) end \
    if type(v) == 'string' then \
    if v:find('0x%x%x%x%x%x%x') then return 'address' end return string.format('%q', (v:gsub('%-nan', 'nan'))) end \
    if type(v) ~= 'table' then return type(v) == 'boolean' and tostring(v) or type(v) end \
    if v.err then v.ignore_error_stats_update = nil end \
    local s = '{' for k, m in pairs(v) do s = s .. show(k) .. '=' .. show(m) .. ',' end return s .. '}' end \
    local function all(...) return {n = select('#', ...), ...} end \
    local function drain(...) local r = {} for a, b in ... do r[#r + 1] = {a, b} end return r end \
    local function status(ok, ...) if ok then return ... end return 'caught' end \
    math.randomseed(7)";

/// Functions, and the kinds of their arguments: see [`argument`]. Those in upper case are never left out or replaced.
pub const FUNCTIONS: &[(&str, &str)] = &[
    ("assert error rawequal", "vv"),
    ("tostring type", "v"),
    ("tonumber", "v"),
    ("tonumber", "si"),
    ("select", "ivvv"),
    ("pcall", "fvv"),
    ("xpcall", "ff"),
    ("getmetatable", "T"),
    ("setmetatable", "tt"),
    ("ipairs pairs next table.getn table.maxn table.remove table.sort unpack", "t"),
    ("next rawget table.remove table.setn", "ti"),
    ("rawset table.insert", "tiv"),
    ("table.insert", "tv"),
    ("unpack", "tii"),
    ("table.concat", "tsii"),
    ("table.foreach table.foreachi table.sort", "tf"),
    ("string.len string.lower string.reverse string.upper", "s"),
    ("string.byte string.sub", "sii"),
    ("string.char", "iii"),
    ("string.rep", "si"),
    ("string.format", "%nv"),
    ("string.find string.match string.gmatch string.gfind", "sp"),
    ("string.find string.match", "spiv"),
    ("string.gsub", "spr"),
    ("string.gsub", "spri"),
    ("math.abs math.acos math.asin math.atan math.ceil math.cos math.cosh math.deg math.exp math.floor math.frexp", "n"),
    ("math.log math.log10 math.modf math.rad math.sin math.sinh math.sqrt math.tan math.tanh math.randomseed", "n"),
    ("math.atan2 math.fmod math.mod math.pow math.max math.min", "nn"),
    ("math.ldexp", "ni"),
    ("math.random", "ii"),
    ("bit.tobit bit.bnot bit.bswap", "n"),
    ("bit.band bit.bor bit.bxor", "nnn"),
    ("bit.lshift bit.rshift bit.arshift bit.rol bit.ror", "nn"),
    ("bit.tohex", "nI"),
    ("cjson.encode", "v"),
    ("cjson.encode", "t"),
    ("cjson.decode", "J"),
    ("cmsgpack.pack", "vt"),
    ("cmsgpack.unpack cmsgpack.unpack_one", "M"),
    ("cmsgpack.unpack_limit", "M2"),
    ("struct.pack", "LIIS"),
    ("struct.unpack", "LB"),
    ("struct.size", "L"),
    ("redis.call redis.pcall", "Ev"),
    ("redis.error_reply redis.status_reply redis.sha1hex", "V"),
    ("redis.replicate_commands", ""),
    ("redis.setresp", "2"),
    ("redis.set_repl", "3"),
    ("redis.log", "0S"),
    ("redis.acl_check_cmd", "ES"),
];

const INTEGERS: &str = "0|1|1|2|2|3|4|7|10|16|65|-1|-2|-7|1.5|-0.5|'2'";
const NUMBERS: &str =
    "0|1|3|7|10|-7|0.1|0.5|2.5|-1.5|255|0xff|1e15|1e17|1e100|1e-7|2^31|2^32+5|2^53|-2^63|1/0|'10'|' 0x1F '|#'abc'";
const STRINGS: &str = r#"''|'a'|'abc'|'a b  c'|'k=1, Ab=22'|'f(a(b))'|'1e2'|'-x y'|'inf'|'a\0b'|'\200/"\n'|'a.b%'|'^aa$'|120"#;
const PATTERN_ITEMS: &str = r"a|b|.|.|%a|%d|%s|%W|%z|[ab]|[^a-c]|*|+|-|?|(.)|(%w+)|()|(|)|^|$|%1|%b()|%f[%w]|%|[|\0";
const REPLACEMENTS: &str = "''|'x'|'%0%0'|'<%1>'|'%2'|'%%'|'%a'|'x%'|5|{a = 1, b = false, c = {}}|string.upper|function() end";
const FORMATS: &str = "'%d'|'%5.2f %s'|'%x'|'%g %q'|'%e'|'%05i%%'|'%-8s.'|'%.3s'|'%o'|'%+.14g'|'%y'|'%'";
const LAYOUTS: &str = "'bB'|'>hHs'|'<i3I2c1'|'>!4bi'|'fd'|'!xl'|'bBc0'|'>L T'|'y'";
const CALLBACKS: &str = "function(a, b) return a > b end|function(a, b) return b end|function() end|rawequal|error|type";
const NAMES: &str = "a|b|id|name|ts|tokens|z|count|user|goto";
const OPERATORS: &str = "+|-|*|/|%|%|^|..|==|~=|<|<=|and|or";

/// A script that evaluates an expression.
pub fn expression_script(rng: &mut ChaCha8Rng) -> String {
    script(&format!("return all({})", expression(rng, 3)))
}

/// A script that calls a function, and also shows what has become of its first argument.
pub fn call_script(rng: &mut ChaCha8Rng, function: &str, kinds: &str) -> String {
    let mut args = Vec::new();
    for kind in kinds.chars() {
        match rng.random_range(0..16) {
            0 if kind.is_lowercase() => break,
            1 if kind.is_lowercase() => args.push(pick(rng, "nil|true|false|{}|'x'|3")),
            _ => args.push(argument(rng, kind.to_ascii_lowercase())),
        }
    }

    let first = args.first_mut().map_or("nil".into(), |first| std::mem::replace(first, "first".into()));
    let consumer = match function {
        "pairs" | "ipairs" | "string.gmatch" | "string.gfind" => "drain",
        "pcall" | "xpcall" => "status",
        _ => "all",
    };
    script(&format!("local first = {first} return {{all({consumer}({function}({}))), first, math.random(99)}}", args.join(", ")))
}

/// The last line is the part that varies.
fn script(body: &str) -> String {
    format!("{HEADER}\nreturn show(status(pcall(function() {body} end)))")
}

fn pick(rng: &mut ChaCha8Rng, choices: &str) -> String {
    Vec::from_iter(choices.split('|')).choose(rng).expect("a choice").to_string()
}

fn several(rng: &mut ChaCha8Rng, count_max: usize, item: impl Fn(&mut ChaCha8Rng) -> String) -> Vec<String> {
    (0..rng.random_range(0..=count_max)).map(|_| item(rng)).collect()
}

fn argument(rng: &mut ChaCha8Rng, kind: char) -> String {
    match kind {
        'i' => pick(rng, INTEGERS),
        'n' => pick(rng, NUMBERS),
        's' => pick(rng, STRINGS),
        'p' => format!("'{}'", several(rng, 3, |rng| pick(rng, PATTERN_ITEMS)).concat()),
        'r' => pick(rng, REPLACEMENTS),
        '%' => pick(rng, FORMATS),
        'f' => pick(rng, CALLBACKS),
        't' => table(rng),
        'j' => format!("[=[{}]=]", json(rng, 2)),
        'm' => format!("cmsgpack.pack({}, {}, {})", table(rng), pick(rng, NUMBERS), pick(rng, STRINGS)),
        'l' => pick(rng, LAYOUTS),
        'b' => r"'\2\254ab\0cdefghijklmnop\0'".into(),
        'e' => "'echo'".into(),
        'v' => {
            let choices = [NUMBERS, STRINGS, "nil|true|false|{}|{1, {a = 2}}"].choose(rng).expect("a choice");
            pick(rng, choices)
        }
        digit => digit.to_string(),
    }
}

fn table(rng: &mut ChaCha8Rng) -> String {
    let shape = rng.random_range(0..5);
    let fields = several(rng, 7, |rng| match shape {
        0 => rng.random_range(0..9).to_string(),
        1 => argument(rng, 's'),
        2 => argument(rng, 'v'),
        3 => format!("[{}] = {}", argument(rng, 'i'), argument(rng, 'n')),
        _ => format!("{} = {}", pick(rng, NAMES), argument(rng, 'v')),
    });
    format!("{{{}}}", fields.join(", "))
}

fn json(rng: &mut ChaCha8Rng, depth: u32) -> String {
    if depth == 0 || rng.random_bool(0.3) {
        return pick(rng, r#"0|-0|1.5|1e3|12345678901234567890|true|false|null|""|"a\n\u00e9\ud83d\ude00""#);
    }
    if rng.random() {
        return format!("[{}]", several(rng, 4, |rng| json(rng, depth - 1)).join(","));
    }
    let members = several(rng, 7, |rng| format!("\"{}\": {}", pick(rng, NAMES), json(rng, depth - 1)));
    format!("{{{}}}", members.join(","))
}

fn expression(rng: &mut ChaCha8Rng, depth: u32) -> String {
    match rng.random_range(0..12) {
        _ if depth == 0 => argument(rng, 'n'),
        0 => argument(rng, 'v'),
        1..=3 => argument(rng, 'n'),
        4 => format!("{}({})", pick(rng, "-|not|tostring|tonumber"), expression(rng, depth - 1)),
        _ => format!("({} {} {})", expression(rng, depth - 1), pick(rng, OPERATORS), expression(rng, depth - 1)),
    }
}
