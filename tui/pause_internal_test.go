package tui

import (
	"strings"
	"testing"
)

func TestSmallScreenShowsTheWholeReasonOfAPauseAndItsWayOn(t *testing.T) {
	const (
		why  = "node b has taken over from a, but has taken no write within 20s, because its promotion hangs; a leads again, and has everything"
		hint = "the log of PostgreSQL on b shows what the promotion waits for, which is often restore_command; mend that, and then resume"
	)

	for _, key := range []string{"1", "4"} {
		f := troubledCluster(12)
		f.p.Roll.Why = why
		f.p.Roll.Report = []byte(`{"status": "paused", "failed": true, "hint": "` + hint + `"}`)

		m := screenOf(t, f, "none", true, 80, 24)
		m.press(key)
		shown := strings.Join(strings.Fields(m.View()), " ")
		if !strings.Contains(shown, why) || !strings.Contains(shown, hint) {
			t.Errorf("the view %s shows\n%s", key, m.View())
		}
	}
}
