package provision_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase/phrasetest"
	"tidal/roll/contexts"
	"tidal/roll/provision"
)

const timeout = time.Minute

func (s *site) options(notes io.Writer, nodes ...string) provision.Options {
	hosts := must(provision.ParseHosts(provision.HostArguments{Nodes: nodes}, s.run))
	resolve := func(context.Context, string) ([]string, error) { return nil, nil }
	return provision.Options{Hosts: hosts, Timeout: timeout, Notes: phrasetest.Notes{To: notes}, Resolve: resolve}
}

func (s *site) contexts() string { return filepath.Join(s.home, "config.toml") }

func (s *site) create(notes io.Writer) error {
	_, err := provision.Create(s.t.Context(), provision.CreateOptions{
		Options: s.options(notes, "a=node-a", "b=node-b", "c=node-c"), Name: "prod", Contexts: s.contexts(),
		Connect: func(contexts.ClusterContext) (provision.Cluster, error) { return s, nil },
	})
	return err
}

func (s *site) add() error {
	target := contexts.Target{ClusterContext: must(contexts.ReadContexts(s.contexts())).Clusters["prod"]}
	_, err := provision.Add(s.t.Context(), s, target, s.options(s.t.Output(), "d=node-d"))
	return err
}

// atEachMoment breaks the link before and after each script of a command, and then repeats the command. The nodes of the
// first so many machines must serve when it returns.
func atEachMoment(t *testing.T, serving int, prepare, command func(*site) error) {
	t.Helper()
	for moment, broke := 1, true; broke; moment++ {
		broke = false
		t.Run(fmt.Sprint(moment), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t)
				must(0, prepare(s))
				s.moments, s.breakAt = 0, moment
				err := command(s)
				broke = s.moments >= moment
				if broke != errors.Is(err, errLinkBroke) {
					t.Fatalf("after %d moments: %v", s.moments, err)
				}
				s.breakAt = 0
				if err = command(s); err != nil {
					t.Fatal(err)
				}
				for _, m := range s.machines[:serving] {
					if !m.serves() || (!m.enrolled && m.read("bundle.crt") != s.machines[0].read("bundle.crt")) {
						t.Errorf("node %s does not serve, or has another authority", m.id)
					}
				}
			})
		})
	}
}

func TestInterruptedCreationContinues(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	atEachMoment(t, 3, func(*site) error { return nil }, func(s *site) error { return s.create(s.t.Output()) })
}

func TestInterruptedAdditionContinues(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	for kind, automatic := range map[string]bool{"files": false, "automatic": true} {
		t.Run(kind, func(t *testing.T) {
			atEachMoment(t, 4, func(s *site) error {
				s.automatic = automatic
				return s.create(io.Discard)
			}, (*site).add)
		})
	}
}

func TestCreationChangesNothingUnlessAllHostsPassTheirChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.machines[2].noPackage = true
		err := s.create(t.Output())
		if fault.CodeOf(err) != fault.Config || !strings.Contains(err.Error(), "node c (node-c): the package is not installed") {
			t.Errorf("got %v", err)
		}
		looks := func(task string) bool { return task == "look at the machine" || task == "resolve the nodes' names" }
		if tasks := slices.DeleteFunc(s.tasks, looks); len(tasks) > 0 || len(must(os.ReadDir(s.home))) > 0 {
			t.Errorf("the tasks were %q, and the operator has the files %v", tasks, must(os.ReadDir(s.home)))
		}
	})
}

func TestCreationChangesNothingIfAMachineCannotResolveANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.machines[2].unknown = "node-a"
		err := s.create(t.Output())
		if fault.CodeOf(err) != fault.Config || !strings.Contains(err.Error(), "node c (node-c): its machine cannot resolve node-a") {
			t.Errorf("got %v", err)
		}
		if s.machines[0].read("tidal.toml") != "" || len(must(os.ReadDir(s.home))) > 0 {
			t.Errorf("the tasks were %q, and the operator has the files %v", s.tasks, must(os.ReadDir(s.home)))
		}
	})
}

func TestCreationLeavesTheMachinesOfAFormedClusterAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		must(0, s.create(t.Output()))
		s.tasks = nil
		if err := s.create(t.Output()); err != nil || len(s.tasks) > 0 {
			t.Errorf("%v, after the tasks %q", err, s.tasks)
		}
	})
}

func TestNodeThatDoesNotServeInTimeIsNamedWithItsLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.machines[1].broken = true
		var notes strings.Builder
		begun := time.Now()
		err := s.create(&notes)
		if err == nil || !strings.Contains(err.Error(), "node b: it is starting") || time.Since(begun) != timeout {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
		if said := notes.String(); !strings.Contains(said, "the log of b") || strings.Contains(said, "the log of a") {
			t.Errorf("the command said:\n%s", said)
		}
	})
}
