package recipe

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
)

func harmsOf(subjects ...string) []system.Harm {
	var harms []system.Harm
	for _, subject := range subjects {
		harms = append(harms, system.Harm{Subject: subject, Detail: "would suffer", Remedy: "add replicas"})
	}
	return harms
}

func fullPlanOf(t *testing.T, cluster *Cluster, options plans.Options) (*plans.Plan, []clusterview.Node) {
	t.Helper()
	view, err := cluster.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	p, err := cluster.Plan(t.Context(), view, options)
	if err != nil {
		t.Fatal(err)
	}
	return p, p.Pick(view)
}

// setsAreCostly is a system in which a set of more than spare nodes has the answer of its fakeSystem.
type setsAreCostly struct {
	*fakeSystem

	spare int
}

func (s setsAreCostly) MayStop(_ context.Context, q system.Question) (system.Effects, error) {
	if len(q.Nodes) > s.spare {
		return s.effects, s.verdict
	}
	return system.Effects{}, nil
}

func TestSetsShrinkUntilTheyCostNothing(t *testing.T) {
	for spare := 1; spare <= 3; spare++ {
		for _, verdict := range []error{nil, system.Refuse("no quorum", "wait")} {
			settings := patroniSettings()
			settings.Nodes["d"] = map[string]any{"host": "d"}
			cluster, fake := withFakeSystem(t, settings)
			fake.effects.Outages = harmsOf("stream A")
			fake.verdict = verdict
			cluster.mu.system = setsAreCostly{fakeSystem: fake, spare: spare}

			p, _ := fullPlanOf(t, cluster, plans.Options{MaxUnavailable: 3, AllowUnavailable: true})
			if len(p.StopsWith("b")) != spare-1 || len(p.Outages) > 0 || len(checks.Blocked(p.Checks)) > 0 {
				t.Errorf("with %d to spare and %v: %+v", spare, verdict, p)
			}
		}
	}
}

func TestEachKindOfHarmNeedsItsOwnFlag(t *testing.T) {
	outage := system.Effects{Outages: harmsOf("stream A")}
	both := system.Effects{Outages: harmsOf("stream A"), Losses: harmsOf("stream B", "stream C")}
	for name, tc := range map[string]struct {
		effects                  system.Effects
		verdict                  error
		allowsOutage, allowsLoss bool
		wantLevel                checks.Level
		wantInDetail, wantInHint string
	}{
		"an outage":                 {outage, nil, false, false, checks.Block, "stream A would suffer", "add replicas; or accept the outage with --allow-unavailable"},
		"an accepted outage":        {outage, nil, true, false, checks.Warn, "--allow-unavailable accepts 1 outage", ""},
		"the wrong flag":            {outage, nil, false, true, checks.Block, "stream A", "--allow-unavailable"},
		"a loss":                    {both, nil, false, false, checks.Block, "stream B would suffer (and 1 more)", "--allow-data-loss --allow-unavailable, which erases"},
		"a loss with one flag":      {both, nil, true, false, checks.Block, "stream B", "--allow-data-loss, which erases"},
		"only the loss is accepted": {both, nil, false, true, checks.Block, "stream A", "then erases what its plan lists"},
		"a loss with both flags":    {both, nil, true, true, checks.Warn, "erases data", ""},
		"damage beside all flags":   {both, system.Refuse("b is behind", "wait"), true, true, checks.Block, "b is behind", "wait"},
		"doubt beside all flags":    {both, errors.New("no answer"), true, true, checks.Block, "it is unknown", "evidence"},
	} {
		cluster, fake := withFakeSystem(t, patroniSettings())
		fake.effects = tc.effects
		fake.verdict = tc.verdict
		p, _ := fullPlanOf(t, cluster, plans.Options{AllowUnavailable: tc.allowsOutage, AllowDataLoss: tc.allowsLoss})

		check := p.Checks[len(p.Checks)-1]
		if check.Level != tc.wantLevel || !strings.Contains(check.Detail, tc.wantInDetail) || !strings.Contains(check.Hint, tc.wantInHint) {
			t.Errorf("%s: %+v", name, check)
		}
	}
}

func TestLossThatThePlanHasNotListedIsRefused(t *testing.T) {
	cluster, fake := withFakeSystem(t, patroniSettings())
	fake.effects.Losses = harmsOf("stream A")
	p, nodes := fullPlanOf(t, cluster, plans.Options{Only: []string{"b", "c"}, MaxUnavailable: 2, AllowDataLoss: true})

	// The two nodes stop together, so their loss is one.
	if want := []plans.Harm{{Subject: "stream A", Detail: "would suffer"}}; !slices.Equal(p.Losses, want) {
		t.Fatalf("the plan lists %+v", p.Losses)
	}
	if check := cluster.CheckSafeInPlan(t.Context(), p, nodes); check.Level == checks.Block {
		t.Errorf("the listed loss is refused: %+v", check)
	}

	fake.effects.Losses = harmsOf("stream A", "stream NEW")
	check := cluster.CheckSafeInPlan(t.Context(), p, nodes)
	if check.Level != checks.Block || !strings.HasSuffix(check.Detail, "stream NEW would suffer") {
		t.Errorf("a new loss gives %+v", check)
	}
}

func TestPlanListsTheLossesOfEveryStop(t *testing.T) {
	cluster, fake := withFakeSystem(t, patroniSettings())
	fake.effects.Losses = harmsOf("stream A")

	if p, _ := fullPlanOf(t, cluster, plans.Options{}); len(p.Losses) != 3 {
		t.Errorf("three stops have the losses %+v", p.Losses)
	}
}

func TestHarmForbidsAStopWithoutCountingAsDamage(t *testing.T) {
	cluster, fake := withFakeSystem(t, patroniSettings())
	fake.effects = system.Effects{Outages: harmsOf("stream A"), Losses: harmsOf("stream B")}

	node := look(t, cluster)[0]
	if node.StopText() != "no: stream B would suffer" || !node.NeedsConsent || node.Unsafe {
		t.Errorf("the node is %+v", node)
	}
}

func TestUnsupportedModeIsTheErrorOnlyIfNoNodeAnswers(t *testing.T) {
	cluster, fake := withFakeSystem(t, patroniSettings())
	fake.down = map[string]error{"a": errors.New("refused"), "b": &system.UnsupportedError{Reason: "no Sentinel"}}
	if _, err := cluster.View(t.Context()); err != nil {
		t.Errorf("with one node that answers: %v", err)
	}

	fake.down["c"] = fake.down["b"]
	_, err := cluster.View(t.Context())
	if _, isUnsupported := errors.AsType[*UnsupportedError](err); !isUnsupported || err.Error() != "no Sentinel" {
		t.Errorf("the error is %v", err)
	}
	if node := look(t, cluster)[1]; node.Unsupported != "no Sentinel" {
		t.Errorf("the node is %+v", node)
	}
}

func TestHandoverComesBeforeADrainThatEndsTheProcess(t *testing.T) {
	settings := patroniSettings()
	settings.Drain = "false"
	settings.DrainStops = true
	cluster, fake := withFakeSystem(t, settings)
	planOf(t, cluster, plans.Options{})

	if _, err := cluster.Drain(t.Context(), "a", roll.Hold{}); err != nil || len(fake.handedOver) == 0 {
		t.Errorf("the handover is %v: %v", fake.handedOver, err)
	}
}

func TestOnlyWhatIsNamedIsDisposable(t *testing.T) {
	cache := system.Harm{Subject: "stream CACHE", Names: []string{"CACHE"}}
	tables := system.Harm{Subject: "the unlogged tables", Names: []string{"app/a", "app/b"}}
	for name, test := range map[string]struct {
		effects    system.Effects
		wantInHint string // It is empty if the stop is permitted.
	}{
		"a named stream":           {system.Effects{Outages: []system.Harm{cache}, Losses: []system.Harm{cache}}, ""},
		"one of two tables":        {system.Effects{Losses: []system.Harm{cache, tables}}, "--disposable app/b"},
		"an outage without a name": {system.Effects{Outages: append(harmsOf("writes"), cache)}, "--allow-unavailable"},
	} {
		disposable := []string{"CACHE", "app/a"}
		cluster, fake := withFakeSystem(t, patroniSettings())
		fake.effects = test.effects
		isPermitted := test.wantInHint == ""

		p, nodes := fullPlanOf(t, cluster, plans.Options{Disposable: disposable})
		check := cluster.CheckSafeInPlan(t.Context(), p, nodes)
		if (check.Level == checks.OK) != isPermitted || !strings.Contains(check.Hint, test.wantInHint) {
			t.Errorf("%s: the roll has %+v", name, check)
		}

		survey := cluster.Survey(time.Second, 1)
		survey.Accepted.Disposable = disposable
		survey.AskAll(t.Context())
		if answer := survey.Snapshot().Nodes[1].StopText(); (answer == "yes") != isPermitted {
			t.Errorf("%s: the status says %s", name, answer)
		}
	}
}
