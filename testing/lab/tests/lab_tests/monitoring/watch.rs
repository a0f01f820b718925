//! `lockstep status --watch` in a real terminal.

use fixtures::TestLab;

use crate::monitoring::TIMEOUT;

const WATCH: &str = "lockstep status --watch --interval 0.2";

pub fn check(lab: &TestLab) {
    assert!(lab.expect_status("a", WATCH, 3).contains("needs a terminal"));
    let shows =
        |text: &str| lab.wait_until(TIMEOUT, "a", &format!("tmux capture-pane -p | grep -E '{text}'"));
    let terminal = || {
        lab.inside(
            "a",
            "tmux display -p '#{alternate_on} #{cursor_flag}'; stty -gF $(tmux display -p '#{pane_tty}')",
        )
    };
    let start = || {
        lab.inside("a", &format!("tmux send 'clear; {WATCH}; echo exit=$?' Enter"));
        shows("q quit ");
    };
    lab.inside("a", "tmux -u new -d -x 120 -y 60 sh");
    let before = terminal();
    for quit in ["tmux send q", "tmux send C-c", &format!("pkill -TERM -xf '{WATCH}'")] {
        start();
        assert_ne!(terminal(), before);
        lab.inside("a", quit);
        shows("exit=0");
        assert_eq!(terminal(), before, "{quit}");
    }
    start();
    for text in
        ["resync .* left", "send [0-9.]+ [KM]iB/s", "[0-9]+ locks", "to heal [0-9]", ":[0-9]{2} mirror r0/0:"]
    {
        shows(text);
    }
    lab.inside("a", "tmux resize-window -x 30 -y 4");
    shows("Needs 40x6");
    lab.inside("a", "tmux kill-server");
    lab.wait_until(TIMEOUT, "a", &format!("! pgrep -xf '{WATCH}'"));
}
