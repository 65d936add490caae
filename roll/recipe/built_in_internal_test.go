package recipe

import (
	"context"
	"errors"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
	"tidal/roll/recipe/probed"
)

// fakeSystem stands in for a profile. Node a leads, and every other node is a sync standby.
type fakeSystem struct {
	system.Cluster // The tests call no other methods than those below.

	down          map[string]error
	alarm         string
	verdict       error
	effects       system.Effects
	handoverError error

	mu         sync.Mutex
	questions  map[string]system.Question // by their first node
	handedOver []string
}

func (f *fakeSystem) State(_ context.Context, node string) system.State {
	state := system.State{Down: f.down[node], Incarnation: system.Read("start of "+node, nil), Version: "15.18", Role: "sync standby", Alarm: f.alarm}
	if node == "a" {
		state.Leads = true
		state.Role = "leader"
	}
	return state
}

func (f *fakeSystem) MayStop(_ context.Context, q system.Question) (system.Effects, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.questions[q.Nodes[0]] = q
	return f.effects, f.verdict
}

func (f *fakeSystem) CheckHandover(context.Context, string) error { return f.handoverError }

func (f *fakeSystem) HandOver(_ context.Context, request system.HandoverRequest) error {
	node, preferred := request.Leader, request.Preferred
	f.handedOver = append([]string{node}, preferred...)
	return f.handoverError
}

func (*fakeSystem) Canary() system.Canary { return failingCanary{} }

func (*fakeSystem) UnlistedMembers(context.Context) ([]system.Member, error) { return nil, nil }

type failingCanary struct{}

func (failingCanary) Attempt(context.Context, uint64) error { return errors.New("no primary") }

func (failingCanary) LostWrites(context.Context) (uint64, error) { return 0, errors.New("no history") }

func (failingCanary) Begin(system.CanaryStart) error { return nil }

func (failingCanary) Save() []byte { return nil }

func patroniSettings() *Settings {
	nodes := map[string]map[string]any{"a": {"host": "a"}, "b": {"host": "b"}, "c": {"host": "c"}}
	return &Settings{Profile: "patroni", Restart: "true", Nodes: nodes}
}

func withFakeSystem(t *testing.T, settings *Settings) (*Cluster, *fakeSystem) {
	t.Helper()
	config, err := Read("db", settings)
	if err != nil {
		t.Fatal(err)
	}
	fake := &fakeSystem{questions: map[string]system.Question{}}
	cluster := &Cluster{Config: config, HTTP: &http.Client{}, Holds: func(context.Context, roll.Hold) error { return nil }}
	cluster.mu.system = fake
	return cluster, fake
}

func look(t *testing.T, cluster *Cluster) []probed.Node {
	t.Helper()
	survey := cluster.Survey(time.Second, 1)
	survey.AskAll(t.Context())
	return survey.Snapshot().Nodes
}

func planOf(t *testing.T, cluster *Cluster, options plans.Options) (*plans.Plan, []clusterview.Node) {
	t.Helper()
	view, err := cluster.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	p, err := plans.New(view, options)
	if err != nil {
		t.Fatal(err)
	}
	return p, p.Pick(view)
}

func TestProfileAnswersYesNoOrUnknown(t *testing.T) {
	t.Setenv("SECRET", "hunter2")
	for _, tc := range []struct {
		verdict    error
		safeProbe  any
		text, hint string
	}{
		{nil, nil, "yes", ""},
		{nil, "true", "yes", ""},
		{nil, "echo not now; false", "no: exit 1: not now", "wait until"},
		{system.Refuse("b lags", "mend b"), "true", "no: b lags", "mend b"},
		{system.Unknownf("hunter2 is wrong"), "true", "? ${SECRET} is wrong", "without evidence"},
		{errors.New("any other failure"), nil, "? any other failure", "without evidence"},
	} {
		settings := patroniSettings()
		settings.Safe = tc.safeProbe
		settings.Secrets = []string{"SECRET"}
		cluster, fake := withFakeSystem(t, settings)
		fake.verdict = tc.verdict

		if got := look(t, cluster)[1].StopText(); got != tc.text {
			t.Errorf("status says %q, want %q", got, tc.text)
		}
		p, nodes := planOf(t, cluster, plans.Options{})
		check := cluster.CheckSafeInPlan(t.Context(), p, nodes)
		if (check.Level == checks.OK) != (tc.text == "yes") || !strings.Contains(check.Hint, tc.hint) {
			t.Errorf("%s: the check is %+v", tc.text, check)
		}
	}
}

func TestNodeThatIsDownIsDescribedInPlainWords(t *testing.T) {
	cluster, fake := withFakeSystem(t, patroniSettings())
	fake.down = map[string]error{"c": errors.New("connection refused")}

	if got := cluster.Probe(t.Context(), "c").Silent; got != "tidal cannot ask it: connection refused" {
		t.Errorf("the node is described as %q", got)
	}
}

func TestStatusHasTheSystemsWordsBesideTheReleasedRoles(t *testing.T) {
	cluster, fake := withFakeSystem(t, patroniSettings())
	fake.alarm = "it is full"
	fake.down = map[string]error{"c": system.Unknownf("no password")}

	nodes := look(t, cluster)
	if b := nodes[1]; b.Role != clusterview.RoleFollower || b.RoleText() != "sync standby" || b.Alarm != "it is full" || b.Lag == nil {
		t.Errorf("node b is %+v", b)
	}
	if c := nodes[2]; c.State != probed.Unknown || c.MayStop != nil {
		t.Errorf("node c is %+v", c)
	}
	if version := cluster.Config.NormalVersion("150018"); version != nodes[0].Version {
		t.Errorf("--upgrade-to 150018 becomes %s, and the nodes run %s", version, nodes[0].Version)
	}
}

func TestProbesAndCommandsOfTheRecipeReplaceTheBuiltInOnes(t *testing.T) {
	settings := patroniSettings()
	settings.Ready = "test {node} != c"
	settings.Version = "echo own"
	settings.Drain = "true"
	settings.Canary = &CanarySettings{Command: "true"}
	cluster, fake := withFakeSystem(t, settings)

	nodes := look(t, cluster)
	if nodes[2].State != probed.NotReady || nodes[0].Version != "own" || nodes[0].Incarnation != "start of a" {
		t.Errorf("the nodes are %+v", nodes)
	}
	if _, err := cluster.Drain(t.Context(), "a", roll.Hold{}); err != nil || fake.handedOver != nil {
		t.Errorf("the built-in drain has run with %v: %v", fake.handedOver, err)
	}
	if cluster.Canary().LostWrites != nil {
		t.Error("the canary is the built-in one")
	}
}

func TestProfileIsAskedAboutTheWholeSetAndAboutNodesThatNothingDrains(t *testing.T) {
	cluster, fake := withFakeSystem(t, patroniSettings())
	p, nodes := planOf(t, cluster, plans.Options{MaxUnavailable: 2, Driver: clusterview.KindGeneric, Preset: plans.PresetReboot})
	cluster.CheckSafeInPlan(t.Context(), p, nodes)
	both := []string{"b", "c"}
	versionsInPlan := func() map[string]string {
		return map[string]string{p.Nodes[0].Node: p.Nodes[0].Version, p.Nodes[1].Node: p.Nodes[1].Version, p.Nodes[2].Node: p.Nodes[2].Version}
	}
	if want := (system.Question{Nodes: both, ServedInPlan: both, Reboots: true, LogsIn: true, VersionsInPlan: versionsInPlan()}); !reflect.DeepEqual(fake.questions["b"], want) {
		t.Errorf("the question is %+v, want %+v", fake.questions["b"], want)
	}

	if _, err := cluster.Drain(t.Context(), "a", roll.Hold{}); err != nil || strings.Join(fake.handedOver, "") != "abc" {
		t.Fatalf("the handover is %v: %v", fake.handedOver, err)
	}
	fake.down = map[string]error{"b": errors.New("refused"), "c": errors.New("refused")}
	p, nodes = planOf(t, cluster, plans.Options{Skip: []string{"c"}})
	cluster.CheckSafeInPlan(t.Context(), p, nodes)
	for id, served := range map[string][]string{"a": {"a"}, "b": nil} {
		want := system.Question{Nodes: []string{id}, Undrained: []string{id}, Excused: []string{"c"}, ServedInPlan: served, LogsIn: true}
		want.VersionsInPlan = versionsInPlan()
		if !reflect.DeepEqual(fake.questions[id], want) {
			t.Errorf("the question is %+v, want %+v", fake.questions[id], want)
		}
	}
}

func TestRefusedHandoverBlocksOnlyAPlanThatRollsTheLeader(t *testing.T) {
	cluster, fake := withFakeSystem(t, patroniSettings())
	fake.handoverError = system.Refuse("401", "export the password")

	_, all := planOf(t, cluster, plans.Options{})
	if blocked := checks.Blocked(cluster.CheckHandover(t.Context(), all)); len(blocked) != 1 || blocked[0].Hint != "export the password" {
		t.Errorf("these checks block: %+v", blocked)
	}
	_, replicas := planOf(t, cluster, plans.Options{Skip: []string{"a"}})
	if results := cluster.CheckHandover(t.Context(), replicas); len(results) > 0 {
		t.Errorf("a roll of the replicas has the checks %+v", results)
	}
	if _, err := cluster.Drain(t.Context(), "a", roll.Hold{}); err == nil {
		t.Error("the drain is done although the handover has failed")
	}
}

func TestRecipeWithAProfileIsCheckedAndLeftAsItIs(t *testing.T) {
	for want, change := range map[string]func(*Settings){
		`profile is "mysql": want one of etcd, nats, patroni, valkey`: func(s *Settings) { s.Profile = "mysql" },
		`url is "ftp://a:8008"`:      func(s *Settings) { s.Values = map[string]any{"scheme": "ftp"} },
		`pg_sslmode is "on"`:         func(s *Settings) { s.Values = map[string]any{"pg_sslmode": "on"} },
		`catch_up_limit is "3"`:      func(s *Settings) { s.Values = map[string]any{"catch_up_limit": int64(3)} },
		`has the placeholder {host}`: func(s *Settings) { s.Nodes["b"] = nil },
	} {
		settings := patroniSettings()
		change(settings)
		if _, err := Read("db", settings); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %s", err, want)
		}
	}

	settings := patroniSettings()
	if _, err := Read("db", settings); err != nil || !reflect.DeepEqual(settings, patroniSettings()) {
		t.Errorf("Read has changed the settings to %+v: %v", settings, err)
	}
}

func TestFailuresOfTheBuiltInCanaryReachTheRoll(t *testing.T) {
	cluster, _ := withFakeSystem(t, patroniSettings())
	canary := cluster.Canary()

	if failure := canary.Attempt(t.Context(), 1); failure != "no primary" {
		t.Errorf("the attempt ends with %q", failure)
	}
	if _, err := canary.LostWrites(t.Context()); err == nil {
		t.Error("a search that has failed counts as one that has found no loss")
	}
}
