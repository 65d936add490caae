package listing

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/phrase"
	"tidal/roll/await"
	"tidal/roll/monitor"
)

// NodeRow returns a node's cells: node, state, tables, meta, address, zone, version, incarnation.
func NodeRow(n *monitor.Node) []string {
	var l api.Lease
	incarnation := ""
	if n.Lease != nil {
		l = *n.Lease
		incarnation = l.Incarnation.String()
	}
	meta := await.MetaRole(n.Voter)
	if n.Leads {
		meta = "leader"
	}
	address := l.Address
	if address == "" {
		address = n.Address
	}
	return []string{
		n.Member.Node, string(n.State), strconv.Itoa(n.Owned), meta, phrase.OrDash(address), phrase.OrDash(cmp.Or(l.Zone, n.Zone)), phrase.OrDash(l.Version), phrase.OrDash(incarnation),
	}
}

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
