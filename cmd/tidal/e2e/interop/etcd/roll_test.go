package etcd_test

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// etcdCluster is a cluster of three etcd members under a supervisor that restarts them, like systemd.
type etcdCluster struct {
	dir     string
	bin     string
	ports   []string // client ports, then peer ports
	members []string
	away    time.Duration // restart delay

	mu      sync.Mutex
	procs   map[string]*harness.Process
	resting map[string]bool // members that are not restarted
	ended   chan struct{}
	over    sync.WaitGroup
}

func etcdIDs() []string { return []string{"n1", "n2", "n3"} }

func newEtcds(t *testing.T, away time.Duration) *etcdCluster {
	t.Helper()
	e := &etcdCluster{
		dir: t.TempDir(), bin: rig.Install(t, "etcd"), ports: rig.FreePorts(t, 6), away: away,
		procs: map[string]*harness.Process{}, resting: map[string]bool{}, ended: make(chan struct{}),
	}
	for i, id := range etcdIDs() {
		e.members = append(e.members, id+"=http://"+e.ports[3+i])
	}
	for i, id := range etcdIDs() {
		e.over.Go(func() { e.supervise(i, id) })
	}
	t.Cleanup(func() {
		close(e.ended)
		e.mu.Lock()
		for _, p := range e.procs {
			p.Kill()
		}
		e.mu.Unlock()
		e.over.Wait()
		if t.Failed() {
			for _, id := range etcdIDs() {
				t.Logf("%s:\n%s", id, harness.Tail(filepath.Join(e.dir, id+".log"), 20))
			}
		}
	})
	for i := range etcdIDs() {
		rig.Eventually(t, 60*time.Second, func() error {
			_, err := e.post(i, "/v3/kv/put", `{"key":"YQ==","value":"YQ=="}`)
			return err
		})
	}
	return e
}

// supervise keeps a member running.
func (e *etcdCluster) supervise(i int, id string) {
	for first := true; ; first = false {
		away := e.away
		if first {
			away = 0
		}
		select {
		case <-e.ended:
			return
		case <-time.After(away):
		}
		e.mu.Lock()
		rests := e.resting[id]
		e.mu.Unlock()
		if rests {
			continue
		}
		member := serverconfig.Etcd{
			Name: id, Data: filepath.Join(e.dir, id), ClientURL: "http://" + e.ports[i], PeerURL: "http://" + e.ports[3+i], Members: e.members,
		}
		process, err := harness.Start(exec.Command(e.bin, member.Args()...), filepath.Join(e.dir, id+".log"))
		if err != nil {
			return
		}
		_ = os.WriteFile(filepath.Join(e.dir, id+".pid"), []byte(strconv.Itoa(process.PID())), 0o600)
		e.mu.Lock()
		e.procs[id] = process
		e.mu.Unlock()
		<-process.Exited()
	}
}

func (e *etcdCluster) rest(id string, on bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.resting[id] = on
}

func (e *etcdCluster) post(i int, path, body string) ([]byte, error) {
	return foreign.PostEtcd(&http.Transport{DisableKeepAlives: true}, "http://"+e.ports[i]+path, body)
}

// leader is the member that leads.
func (e *etcdCluster) leader(t *testing.T) string {
	t.Helper()
	for i, id := range etcdIDs() {
		b, err := e.post(i, "/v3/maintenance/status", "{}")
		var s struct {
			Header struct {
				MemberID string `json:"member_id"`
			}
			Leader string
		}
		if err = errors.Join(err, json.Unmarshal(b, &s)); err != nil {
			t.Fatalf("%v: %s", err, b)
		}
		if s.Header.MemberID == s.Leader {
			return id
		}
	}
	return "nobody"
}

// recipe returns the operator's file of the profile etcd, with a restart by command.
func (e *etcdCluster) recipe(t *testing.T) string {
	t.Helper()
	flags := []string{"--command", "kill -TERM $(cat " + filepath.Join(e.dir, "{node}.pid") + ")"}
	for i, id := range etcdIDs() {
		flags = append(flags, "--node", id+"="+e.ports[i])
	}
	path := filepath.Join(e.dir, "config.toml")
	foreign.WriteFile(t, path, rig.Recipe(t, rig.Binary(t), "etcd", flags...), 0o600)
	return path
}

// watchDown returns the highest number of members that refused connections at the same time.
func (e *etcdCluster) watchDown(stop <-chan struct{}) int {
	most := 0
	for {
		select {
		case <-stop:
			return most
		case <-time.After(10 * time.Millisecond):
		}
		down := 0
		for i := range etcdIDs() {
			conn, err := net.DialTimeout("tcp", e.ports[i], time.Second)
			if err != nil {
				down++
				continue
			}
			_ = conn.Close()
		}
		most = max(most, down)
	}
}

// roll runs `tidal roll` with arguments to its end.
func (e *etcdCluster) roll(t *testing.T, config string, args ...string) (int, []byte, reports.Report) {
	t.Helper()
	cmd := exec.Command(rig.Binary(t), append([]string{"roll", "--cluster", "etcd"}, args...)...)
	cmd.Env = append(harness.Environment(), "TIDAL_CONFIG="+config)
	cmd.SysProcAttr = harness.DieWithParent()
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	_ = cmd.Run()
	var r reports.Report
	if lines := bytes.Split(bytes.TrimSpace(stdout.Bytes()), []byte("\n")); len(lines) > 0 {
		_ = json.Unmarshal(lines[len(lines)-1], &r) // other forms have no report
	}
	return cmd.ProcessState.ExitCode(), append(stderr.Bytes(), stdout.Bytes()...), r
}

// stopsAsLeader returns how often a member was stopped while it led. Such a member hands over by itself, and logs that.
func (e *etcdCluster) stopsAsLeader(t *testing.T) int {
	t.Helper()
	stops := 0
	for _, id := range etcdIDs() {
		text, err := os.ReadFile(filepath.Join(e.dir, id+".log"))
		if err != nil {
			t.Fatal(err)
		}
		stops += bytes.Count(text, []byte("received signal; shutting down"))
		stops -= bytes.Count(text, []byte("skipped leadership transfer; local server is not leader"))
	}
	return stops
}

// This test is the control for TestRollOfEtcdStopsOneMemberAtATime. With a recipe that has no rules and needs only
// one member, the roll stops two at once, which both watchDown and the canary must detect.
func TestRollOfEtcdDetectsTwoMembersDown(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	e := newEtcds(t, 30*time.Second)
	config := e.recipe(t)
	text, err := os.ReadFile(config)
	if err != nil {
		t.Fatal(err)
	}
	withoutRules := `quorum = 1
ready = "http://{host}:{port}/health"
incarnation = { url = "http://{host}:{port}/metrics", find = '(?m)^process_start_time_seconds (\S+)$' }
canary.command = "` + rig.Install(t, "etcdctl") + " --endpoints=" + strings.Join(e.ports[:3], ",") + ` put tidal-canary {attempt}"`
	foreign.WriteFile(t, config, strings.Replace(string(text), `profile = "etcd"`, withoutRules, 1), 0o600)
	stop, down := make(chan struct{}), make(chan int, 1)
	go func() { down <- e.watchDown(stop) }()
	code, out, report := e.roll(t, config, "--yes", "--max-unavailable", "2", "--max-refusals", "0", "--settle", "1s", "-o", "json")
	close(stop)
	if most := <-down; most < 2 {
		t.Errorf("%d members were down at once: the watch does not see it", most)
	}
	if code != 8 || report.Canary == nil || report.Refused == 0 || len(report.Canary.During.Failures) == 0 {
		t.Errorf("exit %d: the canary did not see it\n%s", code, out)
	}
	t.Logf("canary: %+v", report.Canary)
}

// This test rolls three etcd members under writers, by the profile. No two are down
// at once, a member that does not return pauses the roll, no acknowledged write is lost, and the report
// has the canary's results.
func TestRollOfEtcdStopsOneMemberAtATime(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	e := newEtcds(t, 100*time.Millisecond)
	config := e.recipe(t)
	run := func(args ...string) (int, []byte, reports.Report) { return e.roll(t, config, args...) }
	const restartCommand = "kill -TERM $(cat "
	code, out, _ := run("--dry-run")
	inWords := regexp.MustCompile(`(?s)leads, so it stops only after.*the system lets each node stop.*handover +ok`)
	if code != 0 || !inWords.Match(out) || bytes.Contains(out, []byte(restartCommand)) {
		t.Fatalf("plan: exit %d\n%s", code, out)
	}
	t.Logf("plan:\n%s", out)
	_, out, _ = run("--dry-run", "--verbose")
	if !bytes.Contains(out, []byte(restartCommand)) {
		t.Errorf("--verbose does not show the commands:\n%s", out)
	}

	var planned plans.Plan
	code, out, _ = run("--dry-run", "-o", "json")
	if err := json.Unmarshal(out, &planned); err != nil || code != 0 {
		t.Fatalf("plan: exit %d, %v\n%s", code, err, out)
	}
	if last := planned.Nodes[2].Node; last != e.leader(t) {
		t.Errorf("the last to be rolled is %s, and %s leads", last, e.leader(t))
	}

	// The writers try again: etcd refuses while it has no leader.
	var acked [3]atomic.Int64
	stop := make(chan struct{})
	var writers sync.WaitGroup
	put := func(w int, n int64) bool {
		key := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "w%d", w))
		value := base64.StdEncoding.EncodeToString(fmt.Append(nil, n))
		for i := range 3 {
			if _, err := e.post((w+i)%3, "/v3/kv/put", fmt.Sprintf(`{"key":%q,"value":%q}`, key, value)); err == nil {
				return true
			}
		}
		return false
	}
	for w := range acked {
		writers.Go(func() {
			for n := int64(1); ; {
				select {
				case <-stop:
					return
				case <-time.After(20 * time.Millisecond):
				}
				if put(w, n) {
					acked[w].Store(n)
					n++
				}
			}
		})
	}
	down := make(chan int, 1)
	go func() { down <- e.watchDown(stop) }()

	code, out, report := run("--yes", "--settle", "1s", "--max-refusals", "20", "-o", "json")
	if code != 0 || report.Status != "done" || report.Canary == nil || report.Canary.During.Attempts < 10 || report.Canary.Before.Attempts == 0 || report.Canary.After.Attempts == 0 {
		t.Errorf("roll: exit %d\n%s", code, out)
	}
	t.Logf("canary: %+v", report.Canary)
	if !bytes.Contains(out, []byte("it has handed over its leadership to n")) {
		t.Errorf("the roll does not name the new leader:\n%s", out)
	}
	if stops := e.stopsAsLeader(t); stops != 0 {
		t.Errorf("a leader was stopped %d times without its drain", stops)
	}
	_, shown, _ := run("show")
	t.Logf("show:\n%s", shown)

	// A member that does not return pauses the roll before it touches another.
	e.rest("n1", true)
	e.rest("n2", true)
	code, out, _ = run("--yes", "--only", "n1", "--only", "n2", "--settle", "1s", "--stall", "5s", "--max-refusals", "50")
	if code != 8 || !bytes.Contains(out, []byte("nothing moved for 5s")) {
		t.Errorf("a member that does not come back: exit %d\n%s", code, out)
	}
	t.Logf("paused:\n%s", out)
	if code, out, _ := run("--yes"); code != 9 || !bytes.Contains(out, []byte("roll 2 of")) {
		t.Errorf("a second roll: exit %d\n%s", code, out)
	}
	e.rest("n1", false)
	e.rest("n2", false)
	if code, out, _ := run("resume"); code != 0 {
		t.Errorf("resume: exit %d\n%s", code, out)
	}
	close(stop)
	writers.Wait()
	e.checkLossFailsTheRoll(t, config)
	if most := <-down; most != 1 {
		t.Errorf("%d members were down at once", most)
	}
	for w := range acked {
		key := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "w%d", w))
		b, err := e.post(w, "/v3/kv/range", fmt.Sprintf(`{"key":%q}`, key))
		var got struct{ Kvs []struct{ Value []byte } }
		if err != nil || json.Unmarshal(b, &got) != nil || len(got.Kvs) != 1 {
			t.Errorf("read back: %s, %v", b, err)
			continue
		}
		if n, _ := strconv.ParseInt(string(got.Kvs[0].Value), 10, 64); n < acked[w].Load() {
			t.Errorf("writer %d got an acknowledgement of %d, and %d is stored", w, acked[w].Load(), n)
		}
		t.Logf("writer %d: %d acknowledged", w, acked[w].Load())
	}
	for _, id := range etcdIDs() {
		e.mu.Lock()
		alive := e.procs[id].Running()
		e.mu.Unlock()
		if !alive {
			t.Errorf("%s does not run", id)
		}
	}
}

// checkLossFailsTheRoll deletes the canary's key during a roll. To the canary, that looks as if etcd had gone back in time.
func (e *etcdCluster) checkLossFailsTheRoll(t *testing.T, config string) {
	t.Helper()
	deleteKey := rig.Install(t, "etcdctl") + " --endpoints=" + e.ports[1] + " del tidal-canary"
	code, out, report := e.roll(t, config, "--yes", "--only", "n1", "--settle", "0s", "--max-refusals", "50", "--hook-before", deleteKey, "-o", "json")
	if code != 8 || report.Canary == nil || report.Canary.LostWrites == 0 {
		t.Errorf("a roll that loses writes: exit %d\n%s", code, out)
	}
}
