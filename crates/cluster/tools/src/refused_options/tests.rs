//! Every option of Pacemaker 2.1.5's tools and of crm shell 4.4 is either defined here or refused by name.

use clap::{Arg, Command};

use super::refused_by;

/// A tool, and the options of its original as `[LETTER:]NAME[=]`, where `=` means that it takes a value.
type Row = (fn() -> Command, &'static str);

/// `crm_ticket` refuses whatever it does not define. `cibadmin -U` was released as an alias of `--modify`.
#[rustfmt::skip]
const ORIGINALS: &[Row] = &[
    (crate::attrd_updater_command_line, "help-output help-required help-command help-additional output-as= output-to= text-fancy n:name= \
        U:update= B:update-both= Y:update-delay Q:query D:delete R:refresh d:delay= s:set= N:node= A:all \
        l:lifetime= p:private V:verbose q:quiet S:section="),
    (crate::cibadmin_command_line, "V:verbose u:upgrade Q:query E:erase B:bump C:create M:modify P:patch R:replace D:delete d:delete-all \
        a:empty 5:md5-sum 6:md5-sum-versioned S:show-access f:force t:timeout= user= s:sync-call l:local \
        c:allow-create n:no-children X:xml-text= x:xml-file= p:xml-pipe o:scope= A:xpath= e:node-path \
        N:node= b:no-bcast host="),
    (crate::crm_command_line, "version f:file= c:cib= D:display= F:force n:no w:wait H:history= d:debug R:regression-tests \
        scriptdir= o:opt="),
    (crate::crm_attribute_command_line, "help-output help-selections help-command help-additional output-as= output-to= text-fancy i:id= \
        n:name= P:pattern= p:promotion= s:set-name= D:delete G:query v:update= d:default= l:lifetime= \
        N:node= t:type= z:utilization V:verbose q:quiet !:inhibit-policy-engine attr-id= attr-name= \
        attr-value= delete-attr get-value U:node-uname="),
    (crate::crm_failcount_command_line, "V:verbose q:quiet G:query D:delete r:resource= n:operation= I:interval= N:node="),
    (crate::crm_mon_command_line, "help-output help-display help-additional help-deprecated output-as= output-to= html-cgi \
        html-stylesheet= html-title= text-fancy I:include= U:exclude= node= resource= n:group-by-node \
        r:inactive f:failcounts o:operations t:timing-details c:tickets m:fence-history= L:neg-locations \
        A:show-node-attributes D:hide-headers R:show-detail b:brief s:simple-status i:interval= 1:one-shot \
        d:daemonize p:pid-file= E:external-agent= e:external-recipient= W:watch-fencing h:as-html= X:as-xml \
        N:disable-ncurses w:web-cgi V:verbose Q:quiet x:xml-file= j:pending"),
    (crate::crm_node_command_line, "help-commands help-additional i:cluster-id l:list n:name p:partition q:quorum N:name-for-id= \
        R:remove= f:force V:verbose Q:quiet C:corosync"),
    (crate::crm_resource_command_line, "help-output help-queries help-commands help-locations help-advanced help-additional output-as= \
        output-to= text-fancy L:list l:list-raw O:list-operations o:list-all-operations list-standards \
        list-ocf-providers list-agents= list-ocf-alternatives= show-metadata= q:query-xml w:query-xml-raw \
        g:get-parameter= W:locate a:constraints A:stack Y:why validate= C:cleanup R:refresh p:set-parameter= \
        d:delete-parameter= M:move B:ban U:clear e:expired u:lifetime= promoted master D:delete F:fail \
        restart wait digests force-demote force-stop force-start force-promote force-check= N:node= \
        recursive t:resource-type= v:parameter-value= m:meta z:utilization n:operation= I:interval= class= \
        agent= provider= option= s:set-name= i:nvpair= T:timeout= f:force V:verbose Q:quiet r:resource= \
        c:list-cts G:get-property= S:set-property= x:xml-file= H:host-uname="),
    (crate::crm_shadow_command_line, "V:verbose w:which p:display E:edit d:diff F:file c:create= e:create-empty= C:commit= D:delete= \
        r:reset= s:switch= f:force b:batch a:all v:validate-with="),
    (crate::crm_simulate_command_line, "help-output help-operations help-synthetic help-artifact help-source output-as= output-to= \
        text-fancy R:run S:simulate X:in-place A:show-attrs c:show-failcounts s:show-scores \
        U:show-utilization P:profile= N:repeat= u:node-up= d:node-down= f:node-fail= i:op-inject= F:op-fail= \
        t:set-datetime= q:quorum= w:watchdog= g:ticket-grant= r:ticket-revoke= b:ticket-standby= \
        e:ticket-activate= I:save-input= O:save-output= G:save-graph= D:save-dotfile= a:all-actions \
        L:live-check x:xml-file= p:xml-pipe V:verbose Q:quiet j:pending"),
    (crate::crm_standby_command_line, "V:verbose q:quiet G:query v:update= D:delete N:node= l:lifetime= i:id="),
    (crate::crm_verify_command_line, "help-output help-data help-additional output-as= output-to= text-fancy L:live-check x:xml-file= \
        p:xml-pipe X:xml-text= S:save-xml= V:verbose"),
    (crate::crmadmin_command_line, "help-output help-command help-additional output-as= output-to= text-fancy S:status= P:pacemakerd \
        D:dc_lookup N:nodes= t:timeout= B:bash-export i:ipc-name= V:verbose q:quiet H:health"),
    (crate::stonith_admin_command_line, "help-output help-definition help-queries help-fence help-additional output-as= output-to= html-cgi \
        html-stylesheet= html-title= text-fancy R:register= D:deregister= r:register-level= \
        d:deregister-level= l:list= L:list-registered I:list-installed s:list-targets= M:metadata Q:query= \
        H:history= h:last= K:validate F:fence= U:unfence= B:reboot= C:confirm= c:cleanup b:broadcast \
        a:agent= o:option= e:env-option= T:tag= v:device= i:index= t:timeout= y:delay= n:as-node-id \
        tolerance= V:verbose q:quiet"),
];

fn has_name(argument: &Arg, name: &str) -> bool {
    argument.get_long() == Some(name) || argument.get_all_aliases().is_some_and(|all| all.contains(&name))
}

fn has_letter(argument: &Arg, letter: char) -> bool {
    argument.get_short() == Some(letter)
        || argument.get_all_short_aliases().is_some_and(|all| all.contains(&letter))
}

#[test]
fn every_option_of_the_originals_is_defined_or_refused() {
    let mut missing = Vec::new();
    for (command, options) in ORIGINALS {
        let mut command = command();
        command.build();
        for option in options.split(' ') {
            let (letter, rest) =
                option.split_once(':').map_or((None, option), |(letter, rest)| (letter.chars().next(), rest));
            let name = rest.trim_end_matches('=');
            let takes_value = rest.ends_with('=');
            let is_refused = refused_by(command.get_name()).any(|refused| refused == (name, letter));
            let is_defined = command.get_arguments().any(|argument| {
                let values = argument.get_num_args().unwrap_or_default();
                has_name(argument, name)
                    && letter.is_none_or(|letter| has_letter(argument, letter))
                    && if takes_value { values.takes_values() } else { values.min_values() == 0 }
            });
            missing.extend((is_refused == is_defined).then(|| format!("{} {option}", command.get_name())));
        }
    }
    assert!(missing.is_empty(), "neither defined nor refused, or both: {missing:#?}");
}
