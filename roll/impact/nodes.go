package impact

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
	"tidal/roll/certs/authority"
	"tidal/roll/checks"
	"tidal/roll/store"
)

// patience bounds the requests for a warning.
const patience = 5 * time.Second

// stopPatience bounds the checks of a stop. It outlasts their waits for an endpoint that is cut off
// and for a silent node.
const stopPatience = 8 * time.Second

func warn(notes phrase.Notes, warnings []string) {
	for _, text := range warnings {
		notes.Notef("warning: %s", text)
	}
}

// stopChecks runs the checks of a roll for nodes that stop together.
func stopChecks(ctx context.Context, cl *client.Client, nodes ...string) ([]checks.Check, error) {
	ctx, cancel := progress.WithTimeout(ctx, stopPatience)
	defer cancel()
	cluster := store.Cluster{Client: cl}
	v, err := cluster.View(ctx)
	if err != nil {
		return nil, err
	}
	return checks.BeforeStop(v, checks.Question{Nodes: nodes, AllowUnavailable: true}), nil
}

// settledStopChecks repeats the checks for a short while if a quorum seems to need the node. A replica that has just
// started, or has just got a write, lags for a moment, and that is no reason for an alarm.
func settledStopChecks(ctx context.Context, cl *client.Client, node string) ([]checks.Check, error) {
	const lagPatience, askEvery = 3 * time.Second, 500 * time.Millisecond

	for end := time.Now().Add(lagPatience); ; {
		results, err := stopChecks(ctx, cl, node)
		if err != nil || !slices.ContainsFunc(results, costsQuorum) || time.Now().After(end) {
			return results, err
		}
		if !sleep.For(ctx, askEvery) {
			return nil, ctx.Err()
		}
	}
}

// OfStop returns the warnings about a stop of a node, and whether a quorum needs the node.
func OfStop(ctx context.Context, cl *client.Client, node string) (warnings []string, needed bool) {
	results, err := settledStopChecks(ctx, cl, node)
	if err != nil {
		return []string{fmt.Sprintf("it is unknown whether a quorum needs node %s: %v", node, err)}, false
	}
	return stopWarnings(node, results)
}

// stopWarnings turns the checks of a stop into warnings. It names the checks that it leaves out, so
// that a new check warns without a change here.
func stopWarnings(node string, results []checks.Check) (warnings []string, needed bool) {
	concernOnlyRolls := []string{checks.View, checks.Members, checks.Budget, checks.Claims, checks.Refused}
	for _, c := range results {
		switch {
		case c.Level == checks.OK || slices.Contains(concernOnlyRolls, c.Name):
		case costsQuorum(c):
			warnings = append(warnings, "a quorum needs node "+node+": "+c.Detail)
			needed = needed || c.Level == checks.Block
		default:
			warnings = append(warnings, c.Detail)
		}
	}
	return warnings, needed
}

// costsQuorum reports whether a check has found that the metadata or a table is unavailable without the node.
func costsQuorum(c checks.Check) bool {
	concernQuorums := []string{checks.MetaQuorum, checks.TableQuorum, checks.TableSingle}
	bridgesLink := c.Name == checks.Links && c.Level == checks.Block
	return bridgesLink || (c.Level != checks.OK && slices.Contains(concernQuorums, c.Name))
}

// CheckStop returns an error unless it is known that no quorum needs a node. Otherwise it prints the warnings of OfStop.
func CheckStop(ctx context.Context, notes phrase.Notes, cl *client.Client, node string) error {
	results, err := settledStopChecks(ctx, cl, node)
	if err != nil {
		return fmt.Errorf("it is unknown whether a quorum needs node %s: %w", node, err)
	}
	if obstacle := slices.IndexFunc(results, costsQuorum); obstacle >= 0 {
		return fault.WithCode(fault.Refused, fmt.Errorf("a quorum needs node %s: %s", node, results[obstacle].Detail))
	}

	warnings, _ := stopWarnings(node, results)
	warn(notes, warnings)
	return nil
}

// WarnOfStop prints the warnings of OfStop. It reports whether a quorum needs the node.
func WarnOfStop(ctx context.Context, notes phrase.Notes, cl *client.Client, node string) bool {
	warnings, needed := OfStop(ctx, cl, node)
	warn(notes, warnings)
	return needed
}

// WarnOfLinks warns of broken links before a change of voters, which may take away the voter that
// bridges them. The links of leaving nodes do not matter.
func WarnOfLinks(ctx context.Context, notes phrase.Notes, cl *client.Client, leaving ...string) {
	results, _ := stopChecks(ctx, cl, leaving...) // the change reports a cluster without a quorum
	for _, c := range results {
		if c.Name == checks.Links && c.Level != checks.OK {
			notes.Notef("warning: %s", c.Detail)
		}
	}
}

// WarnOfLastIssuer warns if only the given nodes are live issuers of certificates.
func WarnOfLastIssuer(ctx context.Context, notes phrase.Notes, cl *client.Client, nodes ...string) {
	r, _ := cl.Registry(ctx) // without an answer there is nothing to warn of
	s, _ := cl.Status(ctx)   // the change reports a cluster that does not answer
	isIssuer := func(node string) bool { return authority.IsIssuer(&r, node) }
	warn(notes, issuerWarnings(s.Members, isIssuer, nodes))
}

func issuerWarnings(members []api.Member, isIssuer func(node string) bool, leaving []string) []string {
	live := slices.DeleteFunc(slices.Clone(members), func(m api.Member) bool { return !m.Live || !isIssuer(m.Node) })
	stays := func(m api.Member) bool { return !slices.Contains(leaving, m.Node) }
	if len(live) == 0 || slices.ContainsFunc(live, stays) {
		return nil
	}
	return []string{"no other issuer is live: no certificate is renewed until an issuer returns, or until `tidal certs issuer add NODE`"}
}
