//! Compares the engine, which rewrites a template's source and its bytecode, with plain MiniJinja.
//!
//! The templates are random but well-typed. They leave out what differs on purpose: printed booleans
//! and collections, undefined values, unsorted mappings, and `break` in a loop with `else`.

use minijinja::Environment;
use minijinja::value::Value;

use oxetcd_testing::mutation::{Mutator, fuzz};

use super::{ANSIBLE, LENIENT, RenderError, STRICT, render_with};

const KEYS: [(&str, &str); 3] = [
    ("/s/number", "7"),
    ("/s/text", "ab c"),
    ("/s/list", "[3, 1, 2]"),
];

const PRELUDE: &str = "{% set n = 2 %}{% set s = 'xy' %}{% set l = [4, 5] %}{% set ns = namespace(n=0) %}\
                       {% macro m(a, b='d') %}<{{ a ~ b }}>{% endmacro %}\
                       {% macro wrap() %}({{ caller(1) }}){% endmacro %}";

/// The number of productions at the start of each rule that end the recursion.
const LEAVES: usize = 3;

/// Returns the productions of a symbol. A lower-case symbol is a primary expression.
#[rustfmt::skip]
fn list_productions(symbol: char) -> &'static [&'static str] {
    match symbol {
        'n' => &["n", "3", "ns.n", "0", "($N)", "($N if $B else $N)", "[$N, $N][1]", "{'a': $N, 'b': $N}.b", "dict(a=$N)['a']"],
        'N' => &[
            "n", "1", "get('/s/number')|int", "$N + $N", "$N - $N", "$n*$n", "$n // $n", "$n % $n", "-$n", "$n ** 2", "$n|abs",
            "$s|length", "$l | sum", "$l|first|default($N)", "($N or $N)", "($N and $N)",
        ],
        's' => &[
            "s", "'q'", "get('/s/text')", "''", "\"é}}~|[:\"", "'it\\'s %}'", "($S)", "($S if $B else $S)", "$s[1:]",
            "$s[:$n|abs]", "$s [ ::2 ]", "m($S)", "m(b=$S, a=$N)", "m(*[$S, $S])", "get('/s/none', $S)", "{'a': {'b': $S}}.a.b",
        ],
        'S' => &[
            "s", "'p' 'r'", "get('/s/text')", "$s", "$S ~ $S", "$s~$n", "$n * $n ~ $s", "$s ~ -$n", "$S + $S", "$s * 2",
            "$s|upper", "$s\n| trim | lower", "$s|replace('b', $S)", "$s|replace(*['a', $S])", "$l|join($S)", "$n|string",
            "$l|map('string')|join", "($S or $S)",
        ],
        'l' => &["l", "[2, 1]", "json(get('/s/list'))", "[]", "[$N, $N,]", "($L)", "$l[1:]", "$l[:$n|abs]", "range($n|abs % 3)"],
        'L' => &[
            "l", "[0]", "range(2)", "$l", "$l|list + $l|list", "$l|sort(reverse=$B)", "$l|reverse|list", "$l|unique|list",
            "$l|select('odd')|list", "$l|reject('gt', $N)|list", "$l|map('abs')|list",
        ],
        'B' => &[
            "true", "n > 2", "s is defined", "$N < $N", "$N == $N", "$N <= $N < $N", "$N != $N >= $N", "$S == $S", "$S > $S",
            "$N in $L", "$N not in $L", "$S in $S", "not $B", "$B and $B", "$B or $B", "($B)", "($n is odd)",
            "($n is not eq($N))", "($s is startingwith($S))", "$s is string and $B",
        ],
        'T' => &[
            "a ~ b|int[1:] ", "{{ n }}\n", "{{ s }}{{ ns.n }}", "$T$T", "$T$T$T", "{{ $N }}", "{{ $S }}", " {{- $S -}} ",
            "{{ $S if $B else $S }}", "{# {{ $S #}", "{% raw %}{{ s ~ s|upper }}{% endraw %}",
            "{% if $B %}$T{% endif %}", "{%- if $B -%} $T{% elif $B %}$T{% else %}$T{% endif %}",
            "{% for n in $L %}{{ loop.index }}$T{% endfor %}", "{% for n in $L if $B %}$T{% else %}$T{% endfor %}",
            "{% for n in $L %}$T{% if $B %}{% break %}{% endif %}$T{% endfor %}",
            "{% for n in $L %}{% if $B %}{% continue %}{% endif %}$T{% endfor %}",
            "{% for s, n in {'a': $N, 'b': $N}|items %}$T{% endfor %}",
            "{% for v in [$N, [$N]] recursive %}{% if v is number %}{{ v }}{% else %}{{ loop(v) }}{% endif %}{% endfor %}",
            "{% set n = $N %}$T", "{% set s, n = $S, $N %}$T", "{% set ns.n = $N %}$T", "{% with s = $S, l = $L %}$T{% endwith %}",
            "{% set s | upper %}{{ $S }}{% endset %}$T", "{% filter upper %}$T{% endfilter %}",
            "{% call(v) wrap() %}{{ v + $N }}{{ $S }}{% endcall %}",
        ],
        _ => panic!("the grammar has no symbol {symbol}"),
    }
}

/// Replaces each `$` and its symbol by a random production.
fn expand(pattern: &str, depth: usize, random: &mut Mutator) -> String {
    let mut text = String::new();
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        if letter != '$' {
            text.push(letter);
            continue;
        }

        let productions = list_productions(letters.next().expect("a symbol"));
        let count = if depth == 0 {
            LEAVES
        } else {
            productions.len()
        };
        let production = productions[random.below(count)];
        text += &expand(production, depth.saturating_sub(1), random);
    }
    text
}

fn render_plainly(text: &str) -> Result<String, minijinja::Error> {
    let mut engine = Environment::new();
    engine.add_function("get", |key: &str, default: Option<Value>| {
        let found = KEYS.into_iter().find(|(name, _)| *name == key);
        found
            .map(|(_, value)| Value::from(value))
            .or(default)
            .unwrap_or_default()
    });
    engine.add_function("json", |text: &str| {
        serde_json::from_str::<Value>(text).expect("JSON")
    });
    engine.render_str(text, ())
}

/// Returns whether one of `words` occurs between the start of the first `tag` block and the end of the last.
fn has_in_blocks(body: &str, tag: &str, words: &[&str]) -> bool {
    let start = body.find(&format!("{{% {tag}"));
    let end = body.rfind(&format!("{{% end{tag}"));
    start
        .zip(end)
        .is_some_and(|(start, end)| words.iter().any(|word| body[start..end].contains(word)))
}

/// Compares the output of Ansible's syntax with `plain`, except where Ansible differs from MiniJinja.
fn compare_ansible(body: &str, plain: &str) {
    // Ansible divides as Python does, and keeps an assignment local to its `filter` block.
    let divides = body.contains(" // ") || body.contains(" % ");
    let assigns_in_filter = has_in_blocks(body, "filter", &["{% set n ", "{% set s"]);
    if divides || assigns_in_filter {
        return;
    }

    match render_with(&format!("{PRELUDE}{body}"), ANSIBLE, &KEYS, &[]) {
        Ok(output) => {
            // Ansible passes `None` to the filter of a block that prints nothing.
            let mut text = output.text;
            if body.contains("{% filter upper") {
                text = text.replace("NONE", "");
            }

            // Ansible has other rules for white space.
            let to_letters = |text: &str| text.replace(char::is_whitespace, "");
            assert_eq!(to_letters(&text), to_letters(plain), "Ansible: {body}");
        }
        Err(error) => {
            assert!(
                error.is_type_mistake || is_defect(&error),
                "Ansible: {body}\n{error}"
            );
        }
    }
}

/// Returns whether the engine has refused a construct that MiniJinja would render wrongly.
fn is_defect(error: &RenderError) -> bool {
    let parts = [
        "an earlier name of the same tag",
        "a block that has set it",
        "`loop.last`",
        "is not supported within",
    ];
    parts.iter().any(|part| error.to_string().contains(part))
}

#[test]
fn the_checks_do_not_change_the_output() {
    fuzz(|random| {
        let depth = 2 + random.below(4);
        let body = expand("$T{{ $S }}.", depth, random);
        let text = format!("{PRELUDE}{body}");
        let plain = render_plainly(&text);

        // MiniJinja does not capture an outer variable that a `call` block only slices. Plain
        // MiniJinja then yields an empty slice, whereas the engine captures the variable or warns.
        if has_in_blocks(&body, "call", &["[1:]", "|abs]", "::2"]) {
            return plain.is_ok();
        }

        let lenient = render_with(&text, LENIENT, &KEYS, &[]).map(|output| output.text);
        assert_eq!(
            lenient.as_ref().ok(),
            plain.as_ref().ok(),
            "{body}\n{lenient:?}\n{plain:?}"
        );

        match render_with(&text, STRICT, &KEYS, &[]) {
            Ok(strict) => assert_eq!(Some(&strict.text), plain.as_ref().ok(), "{body}"),
            Err(error) => assert!(
                error.is_type_mistake || is_defect(&error) || plain.is_err(),
                "{body}\n{error}"
            ),
        }

        if let Ok(plain) = &plain {
            compare_ansible(&body, plain);
        }
        plain.is_ok()
    });
}
