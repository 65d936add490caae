package bootstrap

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/internal/format/wire"
)

// joinTimeout is the timeout of a request for admission.
const joinTimeout = 5 * time.Second

// formOrJoin makes one attempt to join a cluster or to form a new one. It returns the reason for waiting.
func (bs *Bootstrap) formOrJoin(ctx context.Context) (string, error) {
	outgrown := bs.outgrown()
	refusals, err := bs.askAll(ctx)
	switch {
	case err != nil || bs.Formed():
		return "", err
	case len(bs.o.Join) > 0:
		return strings.Join(refusals, "; "), nil
	case outgrown == "":
		return bs.tryForm(ctx)
	case len(refusals) == 0:
		refusals = []string{"set cluster.join to the address of a member"}
	}
	return outgrown + "; " + strings.Join(refusals, "; ") + "; if that cluster is given up, stop all its nodes and restart this one", nil
}

// askAll asks for admission at the configured addresses and at those of the callers, until it
// succeeds. It returns the distinct reasons for the failures. The listed addresses are left to tryForm.
func (bs *Bootstrap) askAll(ctx context.Context) ([]string, error) {
	urls := slices.Clone(bs.o.Join)
	for _, h := range bs.callers() {
		probed := len(bs.o.Join) == 0 && bs.o.Members[h.Incarnation.Node] == h.Address
		if h.Address != "" && !slices.Contains(urls, h.Address) && (!probed || bs.outgrown() != "") {
			urls = append(urls, h.Address)
		}
	}
	var refusals []string
	for _, url := range urls {
		why, err := bs.askToJoin(ctx, url)
		if err != nil || bs.Formed() {
			return nil, err
		}
		_, answer, _ := strings.Cut(why, url)
		if !slices.ContainsFunc(refusals, func(earlier string) bool { return strings.HasSuffix(earlier, answer) }) {
			refusals = append(refusals, why)
		}
	}
	return refusals, nil
}

// askToJoin asks a member to admit this node with its empty disk, and returns the reason if that
// fails. An error means that the membership could not be stored.
func (bs *Bootstrap) askToJoin(ctx context.Context, url string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	ask := wire.JoinRequest{Address: bs.o.Advertise, Zone: bs.o.Zone, Known: len(bs.o.Join) == 0}
	_, b, err := bs.o.Net.CallAddress(ctx, url, wire.MethodJoin, wire.AppendJoinRequest(nil, &ask))
	if err != nil {
		return fmt.Sprintf("asked %s to be admitted: %v", url, err), nil
	}
	a, err := wire.DecodeAdmission(b)
	if err != nil {
		return fmt.Sprintf("asked %s to be admitted: %v", url, err), nil
	}
	return "", bs.becomeMember(&a.Formation, a.Replica)
}
