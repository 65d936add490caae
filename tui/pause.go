package tui

import (
	"tidal/node/api"
	"tidal/node/kit/escape"
	"tidal/roll/reports"
)

// pauseLines shows in full why a roll that has met a problem is paused, and how to go on. The line among the problems has
// room only for the first words of that.
func (rd renderer) pauseLines(w int) []line {
	paused := rd.p.Roll
	if paused == nil || paused.Status != api.RollPaused {
		return nil
	}
	lastRun, _ := reports.Of(paused) // Without a report, the cause of the pause is unknown.
	if lastRun == nil || !lastRun.Failed {
		return nil
	}

	lines := []line{{}}
	addParagraph := func(st style, text string) {
		for _, part := range wrap(escape.Controls(text), max(w-2, 1)) {
			lines = append(lines, lineOf(st, "  %s", part))
		}
	}

	addParagraph(bad, "paused: "+paused.Why)
	if lastRun.Hint != "" {
		addParagraph(plain, "hint: "+rd.completeAdvice(lastRun.Hint))
	}
	return lines
}
