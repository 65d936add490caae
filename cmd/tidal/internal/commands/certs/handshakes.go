package certs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/authority"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/client"
	"tidal/node/unstable/certrules"
	"tidal/node/unstable/finding"
	"tidal/pki"
)

// checkHandshakes adds the members' handshakes to a report.
func (a *app) checkHandshakes(ctx context.Context, cl *client.Client, report *checkReport) {
	all, err := authority.AskMembers(ctx, cl)
	if err != nil {
		a.Notef("note: the handshakes cannot be listed: %v", err)
	}
	report.Handshakes = authority.LastHandshakes(all)
	report.dueClients = findingTexts(finding.ClientCert, authority.Statuses(all))
	report.members = all
	report.Renewals = renewalsOf(all)
}

func (a *app) printHandshakes(report *checkReport) error {
	all := report.Handshakes
	if len(all) == 0 {
		return nil
	}
	var rows [][]string
	for _, h := range all {
		rows = append(rows, []string{
			certrules.Holder(h.Identity), leftText(max(h.Age(), time.Second)) + " ago", h.Node, report.handshakeState(&h), leftText(time.Until(h.NotAfter)), shortSerial(h.Serial), h.Issuer,
		})
	}
	if _, err := fmt.Fprintln(a.Stdout); err != nil {
		return err
	}
	return a.WriteTable([]string{"HOLDER", "LAST HANDSHAKE", "NODE", "STATE", "LEFT", "SERIAL", "ISSUER"}, rows)
}

// handshakeState returns the current state of the certificate that was used in the past handshake
// h: revoked, expired, untrusted, due or ok.
func (r *checkReport) handshakeState(h *authority.Handshake) string {
	trustsItsRoot := func(m *authority.Member) bool { return m.Answered() && m.Trusts(h.Root) }
	switch now := time.Now(); {
	case authority.IsRevoked(&pki.Entry{Serial: h.Serial, Key: h.Key}, r.revoked):
		return string(pki.StateRevoked)
	case now.After(h.NotAfter):
		return string(pki.StateExpired)
	case !slices.ContainsFunc(r.members, trustsItsRoot):
		return "untrusted"
	case now.After(h.DueAt):
		return string(pki.StateDue)
	}
	return string(pki.StateOK)
}

// dueClientsVerdict returns an error with an exit code if any client's certificate is due for renewal.
func dueClientsVerdict(due []string) error {
	if len(due) == 0 {
		return nil
	}
	return shell.WithHint(shell.WithCode(shell.ExitDegraded, errors.New(strings.Join(due, "\n"))),
		"renew these certificates, and have the clients load them")
}
