package machine

import (
	"reflect"
	"testing"
	"time"
)

const outputForTwoProcesses = `== process
postgres
/run/one/.s.PGSQL.6432
71
== paused
yes
== guarded
== databases
name	host	port
app		5000
== process
pgbouncer
/run/two/.s.PGSQL.6432
72
== state
routed
== began
100
== resumed
315
== failure`

func TestAnswerOfAPoolerIsReadForEachProcess(t *testing.T) {
	want := []PoolerProcess{
		{SystemUser: "postgres", Socket: "/run/one/.s.PGSQL.6432", PID: "71", IsPaused: true, Databases: []Row{{"name": "app", "host": "", "port": "5000"}}},
		{SystemUser: "pgbouncer", Socket: "/run/two/.s.PGSQL.6432", PID: "72", Hold: HoldWasRouted, Times: HoldTimes{Began: time.Second, Resumed: 3150 * time.Millisecond}},
	}
	if got := parsePoolerProcesses(outputForTwoProcesses); !reflect.DeepEqual(got, want) {
		t.Errorf("\n got %+v\nwant %+v", got, want)
	}
}

func FuzzAnswerOfAPooler(f *testing.F) {
	f.Add(outputForTwoProcesses)
	f.Fuzz(func(t *testing.T, output string) {
		for _, process := range parsePoolerProcesses(output) {
			if process.SystemUser == "" || process.Socket == "" {
				t.Errorf("a process lacks its user or its socket: %+v", process)
			}
		}
	})
}
