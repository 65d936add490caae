package libraries_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"tidal/cmd/tidal/e2e/etcd/fleet"
)

// life is that of the automatic certificates. They are renewed after half of it.
const life = 30 * time.Second

// The changes, in their order.
const (
	renewal   = "renewal of files"
	sigterm   = "roll by SIGTERM"
	crashes   = "kill -9 of each node"
	scaling   = "3 to 5 to 3 nodes"
	automatic = "automatic renewal"
	rotation  = "rotation of the authority"
)

// The ways to a cluster.
const (
	viaProxy = "TIDAL PROXY"
	atTidal  = "TIDAL"
	atEtcd   = "ETCD"
)

// stays is the founder that is a member throughout, by name and by its place among them.
const stays, staysAt = "c", 2

type cell struct{ change, library, way string }

// endpoint has the URLs of a way.
type endpoint struct{ way, grpc, gateway string }

type table map[cell]result

func TestLibrariesNoticeNothingThroughTheProxy(t *testing.T) {
	results := table{}
	t.Run("tidal", func(t *testing.T) {
		c := fleet.StartTidal(t, fleet.MutualTLS)
		proxyAt := func(address string) endpoint { return endpoint{viaProxy, "http://" + address, "http://" + address} }
		node, proxy := endpoint{atTidal, c.URLs()[staysAt], c.URLs()[staysAt]}, proxyAt(c.StartFileProxy())
		results.measure(t, c.Site, renewal, c.Renew, proxy, node)
		results.measure(t, c.Site, sigterm, c.RollBySIGTERM, proxy, node)
		results.measure(t, c.Site, crashes, c.KillEach, proxy, node)
		results.measure(t, c.Site, scaling, c.Scale, proxy, node)

		dir := c.Enrol(life)
		proxy = proxyAt(c.StartProxy(dir))
		results.measure(t, c.Site, automatic, func() { awaitChange(t, filepath.Join(dir, "tls.crt")) }, proxy, node)
		results.measure(t, c.Site, rotation, c.Rotate, proxy)
		for at, r := range results {
			if !r.flawless() && (at.way == viaProxy || at.change == renewal || at.change == automatic) {
				t.Errorf("%v: %v; %v", at, r, r.Errors)
			}
		}
	})
	t.Run("etcd", func(t *testing.T) {
		c := fleet.StartEtcd(t, fleet.MutualTLS, 3)
		member := endpoint{atEtcd, c.URLs()[staysAt], c.Gateway(stays)}
		results.measure(t, c.Site, renewal, c.Renew, member)
		results.measure(t, c.Site, sigterm, c.RollBySIGTERM, member)
		results.measure(t, c.Site, crashes, c.KillEach, member)
		results.measure(t, c.Site, scaling, c.Scale, member)
	})
	t.Log("failed calls\n" + results.String())
}

// awaitChange returns when a certificate has been renewed twice, and so the nodes' own at least once.
func awaitChange(t *testing.T, path string) {
	t.Helper()
	seen := map[string]bool{}
	fleet.Await(t, "two renewals", func(context.Context) error {
		text, err := os.ReadFile(path)
		seen[string(text)] = true
		if err == nil && len(seen) < 3 {
			return fmt.Errorf("%d certificates so far", len(seen))
		}
		return err
	})
}

// measure runs each library at some endpoints through one change.
func (results table) measure(t *testing.T, site *fleet.Site, change string, step func(), endpoints ...endpoint) {
	t.Helper()
	probes := map[cell]*probe{}
	for _, e := range endpoints {
		for _, library := range libraries {
			at, url := cell{change, library, e.way}, e.grpc
			if library == gatewayLibrary {
				url = e.gateway
			}
			probes[at] = startProbe(t, library, url, fmt.Sprint(at), site.ClientFiles())
		}
	}
	step()
	<-time.After(2 * fleet.Soak) // a lease that was not renewed has ended by then
	for _, p := range probes {
		fleet.Must(t, p.in.Close())
	}
	for at, p := range probes {
		results[at] = p.finish(t)
	}
}

func (results table) String() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	ways := []string{viaProxy, atTidal, atEtcd}
	fmt.Fprintln(w, "CHANGE\tLIBRARY\t"+strings.Join(ways, "\t"))
	for _, change := range []string{renewal, sigterm, crashes, scaling, automatic, rotation} {
		for _, library := range libraries {
			fmt.Fprintf(w, "%s\t%s", change, library)
			for _, way := range ways {
				text := "-"
				if r, ran := results[cell{change, library, way}]; ran {
					text = r.String()
				}
				fmt.Fprint(w, "\t", text)
			}
			fmt.Fprintln(w)
		}
	}
	_ = w.Flush() // a strings.Builder never fails
	return b.String()
}
