# bash completion for @NAME@
_lockstep_complete() {
    local line=${COMP_LINE:0:COMP_POINT} candidate
    # Readline replaces only $2, the part of the word after the last = or :.
    local kept=${line##* }
    kept=${kept%"$2"}
    COMPREPLY=()
    while IFS=$'\t' read -r candidate _; do
        COMPREPLY+=("${candidate#"$kept"}")
    done < <(lockstep --complete "$line" 2>/dev/null)
    [[ ${COMPREPLY[0]-} != *= ]] || compopt -o nospace
}
complete -o default -F _lockstep_complete @NAME@
