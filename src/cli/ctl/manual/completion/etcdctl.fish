# Completion of etcdctl for fish. The program itself lists the choices.

function __etcdctl_complete
    set -l words (commandline --current-process --tokenize --cut-at-cursor)
    set -l current (commandline --current-token --cut-at-cursor)
    set -l program $words[1]
    set -e words[1]
    command -q -- $program; or set program etcdctl
    set -l lines (command $program completion fish --for -- $words "$current" 2>/dev/null)

    # In --flag=value, the choices are values, but fish replaces the whole word.
    set -l flag (string match --regex -- '^-[^=]*=' "$current")
    set -l value (string replace --regex -- '^-[^=]*=' '' "$current")

    switch "$lines[1]"
        case words
            set -e lines[1]
        case directories
            set lines (__fish_complete_directories "$value" '')
        case '*'
            # For a command that it does not know, fish offers files.
            set lines (complete --do-complete "__etcdctl_no_command $value")
    end
    string join \n -- "$flag"$lines
end

complete --command etcdctl --no-files --arguments '(__etcdctl_complete)'
