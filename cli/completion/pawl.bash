# bash completion for pawl: commands, options, and the names of locks that are held now.
# shellcheck shell=bash

# Completes lock names. Bash splits words at ':', so only the part after the last ':' is returned.
# Names with JSON escapes that cannot be decoded in this locale are skipped.
# The shell is blocked during completion, so give up if the store takes longer than 1.5 s.
_pawl_names()
{
    local line=${COMP_LINE:0:COMP_POINT} typed before name

    typed=${line##*[[:blank:]]}
    before=${typed%"${typed##*:}"}
    [[ $COMP_WORDBREAKS == *:* ]] || before=''
    COMPREPLY=()
    while IFS= read -r name; do
        printf -v name %b "$name"
        [[ $name != "$typed"* || $name == *\\* ]] || COMPREPLY+=("$(printf '%q' "${name#"$before"}")")
    done < <(timeout --foreground 1.5 pawl ls --json 2>/dev/null |
        grep -oE '"name":"([^"\\]|\\u(00[A-F]|0[1-9A-F].|[13-9A-C]..|FF[0-9A-E]).)*"' |
        cut -d '"' -f 4)
}

_pawl()
{
    local cur=${COMP_WORDS[COMP_CWORD]} prev=${COMP_WORDS[COMP_CWORD - 1]}
    local command='' i words
    local commands='run ls show doctor break acquire release hold lease init acl verify help'
    local common='--url --config --prefix --username --password-file --password-env --ca-file
        --cert-file --key-file --server-name --insecure --connect-timeout
        --command-timeout --json --quiet --verbose --help --version'

    for ((i = 1; i < COMP_CWORD; i++)); do
        case ${COMP_WORDS[i]} in
        --)
            # What follows is the job's own command line.
            if declare -F _command_offset >/dev/null; then
                _command_offset $((i + 1))
            fi
            return
            ;;
        -*) ;;
        *)
            [[ -n $command ]] || command=${COMP_WORDS[i]}
            ;;
        esac
    done
    case $prev in
    --config | --password-file | --ca-file | --cert-file | --key-file | --audit | --metrics)
        mapfile -t COMPREPLY < <(compgen -f -- "$cur")
        return
        ;;
    --on-busy) words='fail skip' ;;
    --leftover) words='stop wait leave' ;;
    --symptom) words='stuck oversold twice never' ;;
    --for-pid)
        mapfile -t COMPREPLY < <(compgen -W "$(ps -eo pid=)" -- "$cur")
        return
        ;;
    *) words='' ;;
    esac
    if [[ -z $words && $cur == -* ]]; then
        # Take the command's own options from its help, where they begin the indented lines.
        words="$common $(pawl help "$command" 2>/dev/null |
            grep -oE '^  (-[A-Za-z-]+, )*--[a-z-]+' | grep -oE -- '--[a-z-]+')"
    elif [[ -z $words && -z $command ]]; then
        words=$commands
    elif [[ -z $words ]]; then
        case $command in
        help) words=$commands ;;
        run | show | doctor | break | release | lease | verify)
            _pawl_names
            return
            ;;
        esac
    fi
    mapfile -t COMPREPLY < <(compgen -W "$words" -- "$cur")
}

complete -F _pawl pawl
