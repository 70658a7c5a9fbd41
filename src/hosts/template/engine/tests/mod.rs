mod defects;
mod functions;
mod fuzz_tests;
mod mistakes;
mod vars;

use super::*;

const LENIENT: Options = Options {
    is_ansible: false,
    is_strict: false,
    breaks_ties_by_name: false,
};
const STRICT: Options = Options {
    is_ansible: false,
    is_strict: true,
    breaks_ties_by_name: false,
};
const ANSIBLE: Options = Options {
    is_ansible: true,
    is_strict: true,
    breaks_ties_by_name: false,
};

/// Returns the rows of the section `title` in `cases`.
fn read_section<const COLUMNS: usize>(
    cases: &'static str,
    title: &str,
) -> Vec<[&'static str; COLUMNS]> {
    let lines = cases.lines().skip_while(|line| *line != title).skip(1);
    let rows: Vec<_> = lines
        .take_while(|line| !line.is_empty())
        .map(|line| Vec::from_iter(line.split(" => ")).try_into().expect(line))
        .collect();
    assert!(!rows.is_empty(), "{title}");
    rows
}

/// Renders the template `t` of a hook for `/s`, on the host `w1`.
fn render_with(
    text: &str,
    options: Options,
    keys: &[(&str, &str)],
    vars: &[&str],
) -> Result<Output, RenderError> {
    let mut tree = Tree::empty("/s", Api::V2, 1);
    for (key, value) in keys {
        tree.assume(key, Some(value.as_bytes()), &mut Default::default());
    }
    render_tree(text, options, tree, vars)
}

fn render_tree(
    text: &str,
    options: Options,
    tree: Tree,
    vars: &[&str],
) -> Result<Output, RenderError> {
    let host = HostFacts {
        name: Some(String::from("w1")),
        ..HostFacts::default()
    };
    let vars: Vec<String> = vars.iter().map(ToString::to_string).collect();
    let vars = Vars::load(&vars, &tree, &host)?;

    render(&Input {
        name: "t",
        text,
        options,
        tree: &Arc::new(tree),
        environment: &Arc::new([(String::from("SITE"), String::from("a"))].into()),
        vars: &vars,
        host: &host,
        unresolved: &HostNames::from([String::from("unknown")]),
        fuel: Some(100_000),
    })
}
