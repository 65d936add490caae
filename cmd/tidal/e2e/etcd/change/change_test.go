package change_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"tidal/cmd/tidal/e2e/etcd/fleet"
	"tidal/cmd/tidal/e2e/tier"
)

const (
	longestCall = time.Second
	leaseTTL    = 5 // seconds
)

// The changes, in their order. The first is none: it shows what the machine itself adds.
const (
	quiet   = "none"
	renewal = "renewal of certificates"
	inPlace = "roll in place"
	sigterm = "roll by SIGTERM"
	scaling = "3 to 5 to 3 nodes"
)

var changes = []string{quiet, renewal, inPlace, sigterm, scaling}

// row is one client during one change.
type row struct{ change, client string }

// outcome holds the observations of one cluster's clients.
type outcome struct {
	calls     map[row]tally
	watches   map[string]error // by client
	leaseLost bool
}

func TestPlannedChangesFailNoCall(t *testing.T) {
	var ours, theirs outcome
	t.Run("tidal", func(t *testing.T) {
		c := fleet.StartTidal(t, fleet.MutualTLS)
		ours = measure(t, c.Site, map[string]func(){
			renewal: c.Renew, inPlace: func() { t.Log(c.RollInPlace()) }, sigterm: c.RollBySIGTERM, scaling: c.Scale,
		})
		ours.judge(t)
	})
	t.Run("etcd", func(t *testing.T) {
		c := fleet.StartEtcd(t, fleet.MutualTLS, 3)
		theirs = measure(t, c.Site, map[string]func(){renewal: c.Renew, sigterm: c.RollBySIGTERM, scaling: c.Scale})
	})
	t.Log("\n" + report(ours, theirs))
}

// measure runs the clients through the changes that the cluster has.
func measure(t *testing.T, site *fleet.Site, steps map[string]func()) outcome {
	t.Helper()
	steps[quiet] = func() { <-time.After(fleet.Soak) }
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	etcd := site.Client(site.AllURLs()...)
	loads := []*load{newLoad("clientv3", goClient{etcd}), newLoad("kube-apiserver", startAPIServer(t, site))}
	session, err := concurrency.NewSession(etcd, concurrency.WithTTL(leaseTTL))
	fleet.Must(t, err)
	for _, l := range loads {
		l.start(ctx, t)
	}
	o := outcome{calls: map[row]tally{}, watches: map[string]error{}}
	for _, change := range changes {
		if steps[change] == nil {
			continue
		}
		steps[change]()
		<-time.After(fleet.Soak)
		for _, l := range loads {
			o.calls[row{change, l.name}] = l.cut()
		}
	}
	for _, l := range loads {
		o.watches[l.name] = l.finish()
	}
	left, err := etcd.TimeToLive(ctx, session.Lease())
	fleet.Must(t, err)
	o.leaseLost = left.TTL < 0 || session.Ctx().Err() != nil
	return o
}

func (o outcome) judge(t *testing.T) {
	t.Helper()
	for r, calls := range o.calls {
		if calls.total == 0 || calls.failed() > 0 {
			t.Errorf("%s, %s: %d of %d calls failed", r.change, r.client, calls.failed(), calls.total)
		}
		tier.Goal(t, r.change+", the longest call of "+r.client, calls.longest, longestCall)
	}
	for client, err := range o.watches {
		if err != nil {
			t.Errorf("the watch of %s: %v", client, err)
		}
	}
	if o.leaseLost {
		t.Error("a renewed lease was lost")
	}
}

func report(ours, theirs outcome) string {
	var b, causes strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "CHANGE\tCLIENT\tTIDAL FAILED\tLONGEST\tETCD FAILED\tLONGEST")
	servers := []struct {
		name string
		outcome
	}{{"tidal", ours}, {"etcd", theirs}}
	for _, change := range changes {
		for _, client := range []string{"clientv3", "kube-apiserver"} {
			fmt.Fprintf(w, "%s\t%s", change, client)
			for _, s := range servers {
				calls, ran := s.calls[row{change, client}]
				if !ran {
					fmt.Fprint(w, "\t-\t-")
					continue
				}
				fmt.Fprintf(w, "\t%d of %d\t%v", calls.failed(), calls.total, calls.longest.Round(time.Millisecond))
				for _, text := range slices.Sorted(maps.Keys(calls.errors)) {
					fmt.Fprintf(&causes, "%s, %s, %s: %d times %s\n", s.name, change, client, calls.errors[text], text)
				}
			}
			fmt.Fprintln(w)
		}
	}
	_ = w.Flush() // a strings.Builder never fails
	for _, s := range servers {
		for _, client := range slices.Sorted(maps.Keys(s.watches)) {
			fmt.Fprintf(&b, "%s, watch of %s: %s\n", s.name, client, cmp.Or(textOf(s.watches[client]), "each change once"))
		}
		if s.calls != nil {
			fmt.Fprintf(&b, "%s, renewed lease of %d s lost: %t\n", s.name, leaseTTL, s.leaseLost)
		}
	}
	return b.String() + causes.String()
}
