package console

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"
)

// Reasons, keys and certificate names come from other users, and must not control the terminal.
func TestOutputCannotControlTerminal(t *testing.T) {
	const title = "lost\x1b]0;you\x07 laptop\u009b2J\nand more"
	var stdout, stderr bytes.Buffer
	a := &App{Stdout: &stdout, Stderr: &stderr}
	if err := a.WriteTable([]string{"SERIAL", "REASON"}, [][]string{{"12", title}}); err != nil {
		t.Fatal(err)
	}
	if want := "SERIAL  REASON\n12      lost\\x1b]0;you\\x07 laptop\\x9b2J\\x0aand more\n"; stdout.String() != want {
		t.Errorf("the table is %q, want %q", stdout.String(), want)
	}
	a.Notef("revoked: %s", title)
	(&App{Stderr: &stderr}).ReportError(errors.New(title))
	if strings.ContainsAny(stderr.String(), "\x1b\x07\u009b") || strings.Count(stderr.String(), "\nand more\n") != 2 {
		t.Errorf("stderr is %q", stderr.String())
	}
}

func TestJSONCannotControlTerminal(t *testing.T) {
	const text = "é\u009b2J\u202e\x7f"
	var stdout bytes.Buffer
	var read string
	if err := errors.Join((&App{Stdout: &stdout}).WriteJSON(text), json.Unmarshal(stdout.Bytes(), &read)); err != nil {
		t.Fatal(err)
	}
	if want := `"é\u009b2J\u202e\u007f"` + "\n"; stdout.String() != want || read != text {
		t.Errorf("the output is %q, and means %q", stdout.String(), read)
	}
}

func TestArgumentAddsNoLineToAMessage(t *testing.T) {
	const forged = "k\nhint: run this"
	var messages strings.Builder
	a := App{Stderr: &messages, Arguments: []string{"tidal", "--prefix=" + forged}}

	a.Notef("first line\nthere is no %s", forged)
	if got := messages.String(); got != "first line\nthere is no k\\x0ahint: run this\n" {
		t.Errorf("the message is %q", got)
	}
}

func TestTableInAPipeIsAlignedByCharactersAndLeavesItsRowsAlone(t *testing.T) {
	var out strings.Builder
	a := &App{Stdout: &out}
	rows := [][]string{{"größe", "", "last"}, {"a\tb", "1", ""}, {"short"}}
	if err := a.WriteTable([]string{"KEY", "N", "VALUE"}, rows); err != nil {
		t.Fatal(err)
	}

	want := "KEY     N  VALUE\ngröße      last\na\\x09b  1  \nshort\n"
	if out.String() != want || rows[1][0] != "a\tb" {
		t.Errorf("the table is\n%q, want\n%q; its rows are now %q", out.String(), want, rows)
	}
}

func TestVeryLongCellPadsNoOtherRow(t *testing.T) {
	var out strings.Builder
	a := &App{Stdout: &out}
	longValue := strings.Repeat("x", widestAlignedCell+1)
	rows := [][]string{{"a", longValue, "1"}, {"b", "short", "2"}}
	if err := a.WriteTable([]string{"KEY", "NOW", "THEN"}, rows); err != nil {
		t.Fatal(err)
	}

	want := "KEY  NOW    THEN\na    " + longValue + "  1\nb    short  2\n"
	if out.String() != want {
		t.Errorf("the table is\n%q, want\n%q", out.String(), want)
	}
}
