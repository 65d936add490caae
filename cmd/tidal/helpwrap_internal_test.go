package main

import (
	"strings"
	"testing"
)

// Words of one letter fill a line to its end, which the real examples do only by chance.
func TestWrappedExampleLeavesRoomForItsBackslash(t *testing.T) {
	command := "tidal" + strings.Repeat(" x", 100)
	for line := range strings.SplitSeq(wrapExample(command), "\n") {
		if len(line) > helpWidth {
			t.Errorf("this line has %d columns: %s", len(line), line)
		}
	}
}
