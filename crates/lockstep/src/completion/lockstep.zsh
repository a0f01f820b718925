#compdef @NAME@
local candidate help
local -a finished unfinished
lockstep --complete "${words[1,CURRENT-1]} $PREFIX" 2>/dev/null | while IFS=$'\t' read -r candidate help; do
    case $candidate in
        *=) unfinished+=("${candidate//:/\\:}${help:+:$help}") ;;
        *) finished+=("${candidate//:/\\:}${help:+:$help}") ;;
    esac
done
_describe argument finished -- unfinished -S '' || _files
