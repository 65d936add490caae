package console

import (
	"strings"
	"testing"
)

// The caller erases only the cursor's line, so the start of a wrapped line would stay on the screen.
func TestUnfinishedLineEndsBeforeTheLastColumn(t *testing.T) {
	var out strings.Builder
	a := App{Stderr: &out, stderrWidth: 12}
	a.WriteUnfinishedLine("waiting for node a")
	const want = "waiting fo…"
	if out.String() != want {
		t.Errorf("the line is %q, want %q", &out, want)
	}
}

func TestTextEscapesControlCharacters(t *testing.T) {
	const clearScreen = "\x1b[2J"
	var out strings.Builder
	a := App{Stdout: &out}
	if err := a.WriteTextf("refused: %s\n", clearScreen); err != nil {
		t.Fatal(err)
	}
	const want = "refused: \\x1b[2J\n"
	if out.String() != want {
		t.Errorf("the text is %q, want %q", &out, want)
	}
}
