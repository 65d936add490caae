package certs

import (
	"context"
	"errors"
	"fmt"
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
	report.Renewals = renewalsOf(all)
}

func (a *app) printHandshakes(all []authority.Handshake) error {
	if len(all) == 0 {
		return nil
	}
	var rows [][]string
	for _, h := range all {
		state := pki.StateOK
		if now := time.Now(); now.After(h.NotAfter) {
			state = pki.StateExpired
		} else if now.After(h.DueAt) {
			state = pki.StateDue
		}
		rows = append(rows, []string{
			certrules.Holder(h.Identity), leftText(max(h.Age(), time.Second)) + " ago", h.Node, string(state), leftText(time.Until(h.NotAfter)), shortSerial(h.Serial), h.Issuer,
		})
	}
	if _, err := fmt.Fprintln(a.Stdout); err != nil {
		return err
	}
	return a.WriteTable([]string{"HOLDER", "LAST HANDSHAKE", "NODE", "STATE", "LEFT", "SERIAL", "ISSUER"}, rows)
}

// dueClientsVerdict returns an error with an exit code if there are due clients.
func dueClientsVerdict(due []string) error {
	if len(due) == 0 {
		return nil
	}
	return shell.WithHint(shell.WithCode(shell.ExitDegraded, errors.New(strings.Join(due, "\n"))),
		"renew these certificates, and have the clients load them")
}
