package console

import (
	"strings"
	"testing"
)

func TestTableGivesUpOnlyWhatTheTerminalHasNoRoomFor(t *testing.T) {
	headings := []string{"NODE", "ZONE", "ADDRESS", "VERSION", "REASON"}
	rows := [][]string{{"a", "-", "https://db1:8433", "1.0", "its disk is full"}, {"b"}}
	for width, want := range map[int]string{
		55: "NODE  ZONE  ADDRESS           VERSION  REASON\na     -     https://db1:8433  1.0      its disk is full\nb\n",
		54: "NODE  ADDRESS           VERSION  REASON\na     https://db1:8433  1.0      its disk is full\nb\n",
		48: "NODE  ADDRESS           REASON\na     https://db1:8433  its disk is full\nb\n",
		39: "NODE  REASON\na     its disk is full\nb\n",
		15: "NODE  REASON\na     its disk\n      is full\nb\n",
	} {
		var out strings.Builder
		a := App{Stdout: &out, stdoutWidth: width}
		if err := a.WriteTable(headings, rows, "VERSION", "ADDRESS", "ZONE"); err != nil {
			t.Fatal(err)
		}
		if out.String() != want {
			t.Errorf("at %d columns, the table is\n%swant\n%s", width, &out, want)
		}
	}
}

func TestLongSentenceContinuesOnTheNextLineAndKeepsOtherColumns(t *testing.T) {
	rows := [][]string{{"ZONE", "REASON"}, {"west", "the node has not renewed its lease for ten seconds"}}
	want := "ZONE  REASON\nwest  the node has not renewed its lease\n      for ten seconds\n"
	if got := fitTable(rows, []string{"ZONE"}, 40); got != want {
		t.Errorf("the table is\n%swant\n%s", got, want)
	}
}

func TestFittedTableMeasuresWideCharactersAndEscapesControlCharacters(t *testing.T) {
	var out strings.Builder
	a := App{Stdout: &out, stdoutWidth: 15}
	if err := a.WriteTable([]string{"TABLE", "OWNER"}, [][]string{{"注文テーブル", "a"}, {"\x1b[2J", "b"}}); err != nil {
		t.Fatal(err)
	}
	want := "TABLE     OWNER\n注文テー  a\nブル\n\\x1b[2J   b\n"
	if out.String() != want {
		t.Errorf("the table is\n%swant\n%s", &out, want)
	}
}

func TestMessageBreaksBetweenWordsAndNeverInACommand(t *testing.T) {
	const message = "the roll is paused: run `tidal roll resume`."
	for width, want := range map[int]string{
		0:  message,
		44: message,
		43: "the roll is paused: run\n  `tidal roll resume`.",
		14: "the roll is\n  paused: run\n  `tidal roll resume`.",
	} {
		var out strings.Builder
		a := App{Stderr: &out, stderrWidth: width}
		a.Notef(message)
		if out.String() != want+"\n" {
			t.Errorf("at %d columns, the message is %q, want %q", width, &out, want)
		}
	}
}

func TestSentencesAreBrokenBeforeANameIsSplit(t *testing.T) {
	rows := [][]string{{"NODE", "STEP"}, {"production-west-node-1", "restart in place"}}
	want := "NODE                    STEP\nproduction-west-node-1  restart in\n                        place\n"
	if got := fitTable(rows, nil, 35); got != want {
		t.Errorf("the table is\n%swant\n%s", got, want)
	}
}

func TestOptionalColumnIsLeftOutAlsoIfATerminalRenamesIt(t *testing.T) {
	var out strings.Builder
	a := App{Stdout: &out, PrintsToTerminal: true, stdoutWidth: 20}
	if err := a.WriteTable([]string{"TABLE", "PLACE", "OWNER"}, [][]string{{"orders", "b", "a"}}, "PLACE"); err != nil {
		t.Fatal(err)
	}

	if want := "TABLE   OWNER\norders  a\n"; out.String() != want {
		t.Errorf("the table is\n%swant\n%s", &out, want)
	}
}
