//go:build unix

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/sleep"
	"tidal/node/rules/finding"
	"tidal/node/rules/trial"
	"tidal/pki"
)

// findingCase raises some kinds of findings in a real cluster that has the table orders.
type findingCase struct {
	kinds    string // separated by spaces
	degraded bool
	zones    string // as for newFaultSite; "" is three nodes in three zones
	// outsider is a node that only clients can ask, so that each node counts a part of the findings.
	outsider  string
	configure func(*node.Options)
	raise     func(*faultSite)
}

func findingCases() []findingCase {
	return slices.Concat(failureCases(), adviceCases(), certificateCases())
}

func failureCases() []findingCase {
	return []findingCase{
		{kinds: "node-down table-degraded at-risk zone", degraded: true, zones: "xyzxy", raise: func(s *faultSite) {
			s.do("tables create four --replicas 4")
			s.do("tables create five --replicas 5")
			s.crash("e")
			s.pass(5 * time.Second)
		}},
		{kinds: "no-leader table-unavailable not-ready", degraded: true, raise: func(s *faultSite) {
			s.crash("b")
			s.crash("c")
			s.pass(5 * time.Second)
		}},
		{kinds: "crashes", degraded: true, raise: func(s *faultSite) { s.crashTwice("b") }},
		{kinds: "link", degraded: true, raise: func(s *faultSite) {
			s.breakLink("b", "c")
			s.pass(8 * time.Second)
		}},
		{kinds: "lag", degraded: true, raise: func(s *faultSite) {
			s.do("tables handover orders --to a")
			s.disks["c"].hang()
			for range 1100 {
				_, err := s.admin.Put(s.Context(), "orders", "k", nil, client.WriteOptions{})
				s.check(err)
			}
			s.pass(10 * time.Second) // until the nodes have forgotten their samples from before the writes
		}},
		{kinds: "disk-low disk-full requests-refused", degraded: true, raise: func(s *faultSite) {
			s.disks["b"].fill()
			s.disks["c"].fill()
			s.pass(5 * time.Second)
			_ = s.put("a", "orders", time.Second) // its refusal is the finding
		}},
		{kinds: "node-refused", degraded: true, outsider: "c", raise: func(s *faultSite) {
			s.crash("c")
			s.pass(6 * time.Second)
			s.do("node replace c --yes")
			s.start("c")
		}},
		{kinds: "move-blocked", degraded: true, zones: "xxxx", raise: func(s *faultSite) {
			s.do("tables create four --replicas 4")
			s.do("cluster balance on --repair-after 5s")
			s.crash("d")
			s.pass(12 * time.Second)
		}},
		{kinds: "table-closed", degraded: true, raise: func(s *faultSite) {
			s.do("tables create copy --history 1h")
			s.check(s.admin.BeginLoad(s.Context(), "copy"))
		}},
	}
}

func adviceCases() []findingCase {
	return []findingCase{
		{kinds: "two-zones one-replica limit drain far-owner", zones: "xxy", raise: func(s *faultSite) {
			s.do("tables create single --replicas 1")
			s.do("rows put orders large " + strings.Repeat("x", 100<<10))
			s.do("tables limit orders --size 64KiB")
			s.do("tables prefer orders --zone y")
			s.do("node drain c --allow-unavailable")
		}},
		{kinds: "roll-paused trial", configure: func(o *node.Options) { o.Trials = endlessTrial{} }, raise: func(s *faultSite) {
			s.startRoll()
			s.changeRoll(api.RollEnd, api.RollChange{Status: api.RollPaused, Why: "it was asked to"})
		}},
		{kinds: "roll-abandoned", raise: func(s *faultSite) {
			s.startRoll()
			s.changeRoll(api.RollRenew, api.RollChange{})
			s.pass(api.RollSilence)
		}},
		{kinds: "finalize", configure: func(o *node.Options) { o.Levels = api.Levels{Min: 1, Max: 3} }, raise: func(s *faultSite) {
			for _, id := range s.ids {
				s.terminate[id]()
				s.machines[id].options.Levels = node.Levels()
				s.start(id)
				s.do("wait ready")
			}
		}},
		{
			kinds:    "config-changed config-unusable",
			degraded: true,
			configure: func(o *node.Options) {
				next := o.Config
				next.Node.Zone = "z" // only node c is there already
				o.NextConfig = func() (config.Config, error) { return next, nil }
			},
			raise: func(s *faultSite) { s.check(os.Chmod(s.machines["c"].options.Config.TLS.Key, 0o644)) },
		},
		{
			kinds:    "binary-changed binary-unusable",
			degraded: true,
			configure: func(o *node.Options) {
				o.Trials = &replacedBinary{}
				o.Program = refusingProgram{}
				if o.Config.Node.ID == "b" {
					o.Program = refusingProgram{err: os.ErrPermission}
				}
			},
			raise: func(*faultSite) {},
		},
	}
}

// endlessTrial stands for the process of a node that roll 1 has started on trial.
type endlessTrial struct{ trial.Process }

func (endlessTrial) Current() trial.Terms {
	return trial.Terms{Roll: 1, SHA256: strings.Repeat("a", 64), Patience: time.Hour}
}

func (endlessTrial) Progress() {}

func (endlessTrial) Fingerprint() (string, bool) { return "", true }

// replacedBinary stands for the process of a node that has another file at its path.
type replacedBinary struct {
	trial.Process

	isUndone atomic.Bool // the running binary is at the path
}

func (*replacedBinary) Current() trial.Terms           { return trial.Terms{} }
func (b *replacedBinary) Fingerprint() (string, bool)  { return "replaced", b.isUndone.Load() }
func (*replacedBinary) RunningBinary() (string, error) { return "running", nil }

func certificateCases() []findingCase {
	return []findingCase{
		{kinds: "node-cert client-cert cert-files", degraded: true, raise: func(s *faultSite) {
			due := pki.Renewal{What: []string{"node/b", "client/shop"}, Life: time.Hour}
			_, err := pki.Renew(s.Context(), filepath.Join(s.dir, "certs"), due, time.Now().Add(-45*time.Minute))
			s.check(err)
			s.check(s.put("b", "orders", time.Second))
			s.check(os.Truncate(s.machines["c"].options.Config.TLS.Cert, 100))
			s.tidal("certs reload") // it fails for node c
		}},
		{kinds: "client-refused", degraded: true, raise: func(s *faultSite) { s.presentExpiredCertificate("b", "shop") }},
		{kinds: "shared-key roots rotation", raise: func(s *faultSite) {
			s.do("certs gen --dir DIR/other --cluster x --node c=192.0.2.3")
			s.do("certs gen --dir DIR/certs --cluster x --wildcard *.db.localhost --node c=192.0.2.3")
			s.terminate["c"]()
			shared := pki.NodeFiles(filepath.Join(s.dir, "certs"), pki.Shared)
			tls := &s.machines["c"].options.Config.TLS
			tls.Cert = shared.Cert
			tls.Key = shared.Key
			tls.CA = filepath.Join(s.dir, "other", "bundle.crt")
			s.check(os.WriteFile(tls.CA, []byte(fileText(s.T, tls.CA)+fileText(s.T, shared.CA)), 0o600))
			s.start("c")
			s.do("wait ready")
			s.check(s.admin.Rotate(s.Context(), api.Rotation{Old: strings.Repeat("a", 64), New: strings.Repeat("b", 64), Phase: api.RotateTrust}))
		}},
		{kinds: "issuers renewal", degraded: true, raise: func(s *faultSite) {
			s.do("certs auto on --issuer c")
			s.crash("c")
			s.pass(5 * time.Second)
		}},
	}
}

// presentExpiredCertificate has a known client return to a node with a certificate that has expired.
func (s *faultSite) presentExpiredCertificate(id, name string) {
	s.check(s.put(id, "orders", time.Second))
	dir := filepath.Join(s.dir, "certs")
	signedAt := time.Now().Add(-2 * time.Hour)
	_, err := pki.Renew(s.Context(), dir, pki.Renewal{What: []string{"client/" + name}, Life: time.Hour}, signedAt)
	s.check(err)
	expired, err := pki.LoadClient(pki.ClientFiles(dir, name), signedAt)
	s.check(err)

	s.pass(time.Second)
	transport := &http.Transport{DialContext: s.net.DialFrom("192.0.2.9"), TLSClientConfig: expired.NodeTLS(id)}
	if response, err := (&http.Client{Transport: transport}).Get(s.members[id] + "/version"); err == nil {
		s.check(response.Body.Close())
		s.Fatal("the expired certificate is accepted")
	}
}

func TestEachFindingIsShownInAllFivePlaces(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	for _, tc := range findingCases() {
		t.Run(tc.kinds, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newFaultSite(t, cmp.Or(tc.zones, "xyz"), tc.configure)
				s.do("tables create orders")
				tc.raise(s)
				s.pass(2 * time.Second)
				s.requireFindings(tc)
			})
		})
	}
}

func TestAdviceStaysOutOfTheReleasedListOfProblems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFaultSite(t, "xyz", nil)
		s.do("tables create single --replicas 1")
		s.pass(time.Second)
		for _, command := range []string{"status", "top"} {
			s.expect(command+" -o json", 0, `(?s)"problems": \[\].*"kind": "one-replica"`)
		}
	})
}

func TestNodeThatARollRestartsCountsAsDegraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFaultSite(t, "xyz", nil)
		s.startRoll()
		s.changeRoll(api.RollNote, api.RollChange{Node: "b", State: "stop"})
		s.terminate["b"]()
		s.pass(time.Second)
		s.requireFindings(findingCase{kinds: "node-down", degraded: true})
	})
}

// slowlyRefusingProgram is a binary whose check fails after two seconds.
type slowlyRefusingProgram struct{ node.Program }

func (slowlyRefusingProgram) Check(ctx context.Context, _ string) (api.Program, error) {
	sleep.For(ctx, 2*time.Second)
	return api.Program{}, os.ErrPermission
}

func TestStatusWaitsForTheCheckOfABinaryThatWasJustReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		process := &replacedBinary{}
		process.isUndone.Store(true)
		s := newFaultSite(t, "xyz", func(o *node.Options) {
			o.Trials = process
			o.Program = slowlyRefusingProgram{}
		})

		process.isUndone.Store(false)
		s.expect("status", 10, "node c may not start again")
	})
}

func TestHealthyClusterHasNoFindings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFaultSite(t, "xyz", nil)
		s.do("tables create orders")
		s.pass(time.Second)
		for _, command := range []string{"status", "check", "top"} {
			s.expect(command+" -o json", 0, `"findings": \[\]`)
		}
		if kinds := s.kindsInMetrics("a"); len(kinds) > 0 {
			t.Errorf("the metrics count %v", kinds)
		}
	})
}

// requireFindings requires that the commands and the metrics agree on all kinds, and have the wanted ones.
func (s *faultSite) requireFindings(tc findingCase) {
	wanted := strings.Fields(tc.kinds)
	code := 0
	if tc.degraded {
		code = 10
	}
	counted := s.kindsInMetrics(cmp.Or(tc.outsider, "a"))
	figures := regexp.MustCompile(`[\d.]+`) // times change from one command to the next
	for _, command := range []string{"status", "check", "top --once"} {
		var report struct{ Findings []api.Finding }
		s.check(json.NewDecoder(strings.NewReader(s.expect(command+" -o json", code, ""))).Decode(&report))
		text := figures.ReplaceAllString(s.expect(command, code, ""), "N")
		var listed []string
		for _, f := range report.Findings {
			listed = append(listed, f.Kind)
			if !strings.Contains(text, figures.ReplaceAllString(f.Text, "N")) {
				s.Errorf("tidal %s does not print %q:\n%s", command, f.Text, text)
			}
		}
		slices.Sort(listed)
		agrees := slices.Equal(slices.Compact(listed), counted)
		if tc.outsider != "" {
			agrees = slices.Contains(listed, tc.kinds)
		}
		if !agrees {
			s.Errorf("the metrics count %v, and tidal %s has %+v", counted, command, report.Findings)
		}
	}
	for _, kind := range wanted {
		if !slices.Contains(counted, kind) {
			s.Errorf("there is no finding %s, only %v", kind, counted)
		}
		if rules := alertsOn(s.T, kind); rules != 1 {
			s.Errorf("%d alert rules select the finding %s, want 1", rules, kind)
		}
	}
}

// kindsInMetrics returns the kinds of findings that a node counts, sorted.
func (s *faultSite) kindsInMetrics(id string) (kinds []string) {
	metrics, err := s.admin.Fetch(s.Context(), s.members[id], "/metrics")
	s.check(err)
	for _, match := range regexp.MustCompile(`tidal_cluster_findings\{kind="(.*)"\} [1-9]`).FindAllSubmatch(metrics, -1) {
		kinds = append(kinds, string(match[1]))
	}
	return kinds
}

// alertsOn counts the shipped rules that select a kind. alerts.test.yaml proves that the rules fire.
func alertsOn(t *testing.T, kind string) (rules int) {
	t.Helper()
	selectors := regexp.MustCompile(`tidal_cluster_findings\{kind=~?"(.*?)"\}`)
	for _, match := range selectors.FindAllStringSubmatch(fileText(t, "../../examples/monitoring/alerts.yaml"), -1) {
		if slices.Contains(strings.Split(match[1], "|"), kind) {
			rules++
		}
	}
	return rules
}

func TestEachKindOfFindingHasACaseAndIsDocumented(t *testing.T) {
	var raised []string
	for _, tc := range findingCases() {
		raised = append(raised, strings.Fields(tc.kinds)...)
	}
	kinds := finding.Kinds()
	if declared := strings.Count(fileText(t, "../../node/rules/finding/kinds.go"), ` = "`); declared != len(kinds) {
		t.Errorf("%d kinds are declared, and %d are listed", declared, len(kinds))
	}
	manual := fileText(t, "../../docs/reference/monitoring.md")
	for _, kind := range kinds {
		if !slices.Contains(raised, kind) {
			t.Errorf("no case raises the finding %s", kind)
		}
		if !strings.Contains(manual, fmt.Sprintf("| `%s` |", kind)) {
			t.Errorf("the manual lacks the finding %s", kind)
		}
	}
}

func fileText(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}
