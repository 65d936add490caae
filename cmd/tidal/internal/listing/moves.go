package listing

import (
	"cmp"
	"fmt"
	"strings"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/phrase"
	"tidal/roll/await"
)

// WriteTransfers prints an empty line, the moves, and the number of omitted moves.
func WriteTransfers(a console.App, heading string, moves []api.Transfer, total int) error {
	if len(moves) == 0 {
		return nil
	}
	rows := make([][]string, 0, len(moves)+1)
	for _, m := range moves {
		reason := m.Reason.Text()
		if m.Waiting != "" {
			reason += "; " + strings.TrimPrefix(m.Waiting, "table "+m.Table+" ")
		}
		rows = append(rows, []string{
			m.Table, phrase.OrDash(strings.Join(m.From, ",")), phrase.OrDash(strings.Join(m.To, ",")), cmp.Or(await.CopyText(&m), bytesize.Text(m.Bytes)), reason,
		})
	}
	if total > len(moves) {
		rows = append(rows, []string{fmt.Sprintf("and %d more", total-len(moves))})
	}
	if _, err := fmt.Fprintln(a.Stdout); err != nil {
		return err
	}
	return a.WriteTable([]string{heading, "FROM", "TO", "SIZE", "REASON"}, rows)
}
