package certs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/client"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/rules/finding"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
)

// checkHandshakes adds the members' handshakes to a report, and what they say about their clients and files.
func checkHandshakes(ctx context.Context, cl *client.Client, report *checkReport) {
	all, err := authority.AskMembers(ctx, cl)
	if err != nil {
		report.unready = []string{"the nodes cannot be asked for their clients and files: " + err.Error()}
		return
	}
	report.Handshakes = authority.LastHandshakes(all)
	report.dueClients = findingTexts(finding.ClientCert, authority.Statuses(all))
	report.unready = slices.Concat(findingTexts(finding.ClientRefused, authority.Statuses(all)), findingTexts(finding.CertFiles, authority.Statuses(all)))
	for _, m := range all {
		if m.Address != "" && !m.Answered() {
			report.unready = append(report.unready, m.Silence())
		}
	}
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
			certrules.Holder(h.Identity), duration.Left(max(h.Age(), time.Second)) + " ago", h.Node, report.handshakeState(&h), duration.Left(time.Until(h.NotAfter)), shortSerial(h.Serial), h.Issuer,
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

// unreadyVerdict returns an error with an exit code if a client may not connect, or a node may not start.
func unreadyVerdict(causes []string) error {
	if len(causes) == 0 {
		return nil
	}
	return fault.WithCode(fault.Degraded, errors.New(strings.Join(causes, "\n")))
}

// dueClientsVerdict returns an error with an exit code if any client's certificate is due for renewal.
func dueClientsVerdict(due []string) error {
	if len(due) == 0 {
		return nil
	}
	return fault.WithHint(fault.WithCode(fault.Degraded, errors.New(strings.Join(due, "\n"))),
		"renew these certificates, and have the clients load them")
}
