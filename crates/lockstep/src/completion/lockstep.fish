# fish completion for @NAME@
function __lockstep_complete
    lockstep --complete (commandline -cp | string join ' ') 2>/dev/null | string match -er .
    or __fish_complete_path (commandline -ct)
end
complete -c @NAME@ -f -a '(__lockstep_complete)'
