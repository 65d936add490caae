package rows

import (
	"errors"
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
)

func TestStreamedJSONEqualsTheEncodedList(t *testing.T) {
	version := api.Version{Table: 2, Index: 31}
	rows := []api.Row{
		{Key: "plain", Version: version, Value: []byte("\"quoted\"\n<é\u202e>")},
		{Key: "\xff", Version: version, Value: []byte("\xfe")},
		{Key: "empty", Version: version},
	}

	for count := range len(rows) + 1 {
		var streamed, encoded strings.Builder
		printer := (&app{console.App{Stdout: &streamed}}).newRowPrinter("t", console.FormatJSON, false)
		list := []rowOut{}
		var err error
		for _, row := range rows[:count] {
			out := namedRow("t", row.Key, row.Version)
			out.Size = new(int64(len(row.Value)))
			out.setValue(row.Value)
			list = append(list, out)
			err = errors.Join(err, printer.add(&row, 0))
		}

		err = errors.Join(err, printer.finish(), (&console.App{Stdout: &encoded}).WriteJSON(map[string][]rowOut{"rows": list}))
		if err != nil || streamed.String() != encoded.String() {
			t.Errorf("%v:\n%s\nwant:\n%s", err, &streamed, &encoded)
		}
	}
}

// A terminal gets other words for some headings, and a key can be such a word.
func TestFirstKeyOfALaterBlockIsNotTakenForAHeading(t *testing.T) {
	var out strings.Builder
	printer := (&app{console.App{Stdout: &out, PrintsToTerminal: true}}).newRowPrinter("t", console.FormatTable, true)
	var err error
	for range alignedRows + 1 {
		err = errors.Join(err, printer.add(&api.Row{Key: "LEVEL"}, 0))
	}

	err = errors.Join(err, printer.finish())
	if want := "KEY\n" + strings.Repeat("LEVEL\n", alignedRows+1); err != nil || out.String() != want {
		t.Errorf("%v: the list ends with %q", err, out.String()[out.Len()-20:])
	}
}
