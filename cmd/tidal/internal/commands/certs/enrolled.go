package certs

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/impact"
)

// minIDPrefix is the minimum length of an abbreviated id of a key or token.
const minIDPrefix = 8

func (a *app) enrolledCommand() *cli.Command {
	return &cli.Command{
		Name:      "enrolled",
		Usage:     "list the keys that get automatic certificates, and the open tokens",
		UsageText: "tidal certs enrolled [--cluster NAME]",
		Flags:     append(console.ConnectFlags(), console.OutputFlag()),
		Action:    a.enrolled,
	}
}

// enrolledKey is an entry in the JSON output of `certs enrolled`.
type enrolledKey struct {
	api.Enrolment

	LastHandshake time.Time `json:"last_handshake,omitzero"` // as far as the live nodes know
}

func (a *app) enrolled(c *cli.Context) error {
	q, err := a.Open(c)
	if err != nil {
		return err
	}
	defer q.Client.Close()

	r, err := authority.AutomaticRegistry(c.Context, q.Client)
	if err != nil {
		return err
	}
	nodes, err := authority.AskMembers(c.Context, q.Client)
	if err != nil {
		return err
	}

	last := map[string]time.Time{} // by key
	for _, n := range nodes {
		for _, h := range n.Handshakes {
			if h.Last.After(last[h.Key]) {
				last[h.Key] = h.Last
			}
		}
	}

	keys := []enrolledKey{}
	rows := [][]string(nil)
	for _, e := range r.Enrolled {
		state := "enrolled"
		if e.Key == "" {
			state = "token until " + phrase.TimeText(e.Expires)
		}
		id, _ := pki.ParseIdentity(e.Identity)
		keys = append(keys, enrolledKey{e, last[e.Key]})
		rows = append(rows, []string{certrules.Holder(e.Identity), phrase.OrDash(id.Role), fmt.Sprintf("%.16s", e.ID), state, phrase.TimeText(last[e.Key])})
	}

	if q.Format == console.FormatJSON {
		return a.WriteJSON(keys)
	}
	return a.WriteTable([]string{"HOLDER", "ROLE", "ID", "STATE", "LAST HANDSHAKE"}, rows)
}

func (a *app) forgetCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "revoke enrolled keys and withdraw tokens",
		UsageText: "tidal certs remove CLIENT|node/ID|ID [--cluster NAME] [--yes]",
		Description: "A client's name selects all its keys and tokens. An ID from `tidal certs enrolled` selects one key or token.\n" +
			"The holder is refused at once, and needs a new token. A node is cut off, and stays a member.",
		Flags:  append(console.ConnectFlags(), &cli.BoolFlag{Name: flagYes, Usage: "skip the confirmation, which is asked for a node, or on a terminal"}),
		Action: a.forget,
	}
}

func (a *app) forget(c *cli.Context) error {
	args, err := console.Args(c, "HOLDER")
	if err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()

	r, err := authority.AutomaticRegistry(c.Context, cl)
	if err != nil {
		return err
	}
	selected := selectEnrolled(r.Enrolled, args[0])
	if len(selected) == 0 {
		return fault.WithHint(fmt.Errorf("%q is not in the registry", args[0]), "`tidal certs enrolled` lists the clients, and the nodes as node/ID; `tidal certs revoke NAME` also covers certificates in files")
	}

	isNodeKey := func(e api.Enrolment) bool { return e.Key != "" && api.NodeOf(e.Identity) != "" }
	if i := slices.IndexFunc(selected, isNodeKey); i >= 0 {
		node := api.NodeOf(selected[i].Identity)
		impact.WarnOfStop(c.Context, a, cl, node)
		impact.WarnOfLastIssuer(c.Context, a, cl, node)
		if err = a.Confirm(c, "The key of node "+node+" is revoked permanently, and the node is cut off.", node); err != nil {
			return err
		}
	}

	impact.WarnOfRefusals(c.Context, a, cl, func(t api.ClientTraffic) bool { return t.Client == strings.TrimPrefix(args[0], "client/") })
	holder := authority.HolderOf(selected[0].Identity)
	if !holder.IsNode() && slices.ContainsFunc(selected, func(e api.Enrolment) bool { return e.Key != "" }) {
		if err = a.confirmPermanent(c, "The selected keys of "+holder.String()+" will be revoked.", holder.Name); err != nil {
			return err
		}
	}

	if err = a.forgetEntries(c, cl, selected); err == nil && !holder.IsNode() {
		a.noteOwnStanding(c, func(s *standing) { s.noteStillAccepted(holder) })
	}
	return err
}

// forgetEntries removes keys and tokens from the registry, and waits until the nodes refuse them.
func (a *app) forgetEntries(c *cli.Context, cl *client.Client, selected []api.Enrolment) error {
	lastKey := ""
	for _, e := range selected {
		if err := cl.ForgetKey(c.Context, e.ID); err != nil {
			return fmt.Errorf("remove %.16s of %s: %w", e.ID, certrules.Holder(e.Identity), err)
		}
		if e.Key == "" {
			a.Notef("%s: the token %.16s is withdrawn", certrules.Holder(e.Identity), e.ID)
		} else {
			a.Notef("%s: the key with the id %.16s is revoked", certrules.Holder(e.Identity), e.ID)
		}
		// Wait only for the keys of clients. Revoking a node's key cuts the node off, so it could
		// never confirm the revocation.
		if e.Key != "" && api.NodeOf(e.Identity) == "" {
			lastKey = e.Key
		}
	}
	if lastKey == "" {
		return nil
	}
	return awaitRefused(c.Context, cl, api.Revocation{Key: lastKey})
}

// selectEnrolled returns the entries whose id begins with arg. If there are none, it treats arg as
// the name of a node or client, and returns the entries for that name.
func selectEnrolled(all []api.Enrolment, arg string) []api.Enrolment {
	var byID, byHolder []api.Enrolment
	for _, e := range all {
		if len(arg) >= minIDPrefix && strings.HasPrefix(e.ID, arg) {
			byID = append(byID, e)
		}
		holder := certrules.Holder(e.Identity)
		if arg == holder || (api.NodeOf(e.Identity) == "" && arg == "client/"+holder) {
			byHolder = append(byHolder, e)
		}
	}
	if len(byID) > 0 {
		return byID
	}
	return byHolder
}
