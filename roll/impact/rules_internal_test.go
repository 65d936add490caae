package impact

import (
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/roll/checks"
)

// ruleCases holds, by name, the result of a rule and a part of its one warning. "" expects no warning.
type ruleCases map[string]struct {
	got  []string
	want string
}

func (cases ruleCases) check(t *testing.T) {
	t.Helper()
	for name, tc := range cases {
		if len(tc.got) != min(len(tc.want), 1) || !strings.Contains(strings.Join(tc.got, ""), tc.want) {
			t.Errorf("%s: got %q, want %q", name, tc.got, tc.want)
		}
	}
}

func TestStopWarnsOfEachCheckThatConcernsAQuorum(t *testing.T) {
	const needsNode = "a quorum needs node a: detail"
	for _, tc := range []struct {
		check  string
		level  checks.Level
		want   string
		needed bool
	}{
		{"meta-quorum", checks.OK, "", false},
		{"meta-quorum", checks.Block, needsNode, true},
		{"table-quorum", checks.Block, needsNode, true},
		{"links", checks.Block, needsNode, true},
		{"table-single", checks.Warn, needsNode, false},
		{"links", checks.Warn, "detail", false},
		{"crashes", checks.Warn, "detail", false},
		{"moves", checks.Block, "detail", false},
		{"budget", checks.Block, "", false},
	} {
		got, needed := stopWarnings("a", []checks.Check{{Name: tc.check, Level: tc.level, Detail: "detail"}})
		if strings.Join(got, "\n") != tc.want || needed != tc.needed {
			t.Errorf("%+v: got %q, %t", tc, got, needed)
		}
	}
}

func TestChangesOfAccessWarnOfRefusedClients(t *testing.T) {
	const refused = "refuses requests of client shop on table etcd"
	reads := []api.ClientTraffic{{Client: "shop", Table: "etcd"}}
	writes := []api.ClientTraffic{{Client: "shop", Table: "etcd", Writes: 1}}
	access := func(table, role string) []api.Access {
		return []api.Access{{Client: "shop", Etcd: table, Grants: []api.TableGrant{{Table: table, Role: role}}}}
	}
	grant := func(table, role string) api.AccessGrant { return api.AccessGrant{Tables: []string{table}, Role: role} }
	redirect := api.AccessGrant{Tables: []string{"other"}, Role: "writer", Etcd: true}
	writer := access("etcd", "writer")
	none := &api.AccessList{}
	ruleCases{
		"a restore makes a writer a reader": {restoreWarnings(writes, none, access("etcd", "reader"), false), refused},
		"a restore keeps a reader":          {restoreWarnings(reads, none, access("etcd", "reader"), false), ""},
		"a restore keeps a writer":          {restoreWarnings(writes, none, writer, true), ""},
		"a restore grants another table":    {restoreWarnings(reads, none, access("other", "writer"), false), refused},
		"a restore closes the cluster":      {restoreWarnings(reads, none, nil, true), refused},
		"a restore leaves it open":          {restoreWarnings(reads, none, nil, false), ""},
		"a restore spares its caller":       {restoreWarnings(reads, &api.AccessList{Caller: "shop"}, nil, true), ""},
		"a restore spares present grants":   {restoreWarnings(reads, &api.AccessList{Clients: writer}, nil, true), ""},
		"a first grant confines":            {grantWarnings(reads, nil, "shop", grant("other", "writer")), refused},
		"a further grant":                   {grantWarnings(reads, writer, "shop", grant("other", "writer")), ""},
		"a grant to another client":         {grantWarnings(reads, nil, "audit", grant("other", "writer")), ""},
		"a grant makes a writer a reader":   {grantWarnings(writes, writer, "shop", grant("*", "reader")), refused},
		"a grant keeps a reader":            {grantWarnings(reads, nil, "shop", grant("etcd", "reader")), ""},
		"a grant redirects etcd calls":      {grantWarnings(reads, writer, "shop", redirect), "from table etcd, which it uses, to table other"},
	}.check(t)
}

func TestLowerLimitsWarnOfWhatTheyRefuse(t *testing.T) {
	limits := api.TableLimits{TxnOps: 500, Keep: 60}
	tables := []api.Table{{Name: "t", History: "1h", Limits: limits, InForce: limits.Under(api.TableLimits{}), Usage: &api.TableUsage{Bytes: 36, Rows: 1}}}
	traffic := []api.ClientTraffic{{Table: "t", Requests: 30, Writes: 10}}
	after := func(name string, change api.LimitsChange) []string {
		return limitWarnings(tables, traffic, api.TableLimits{}, name, change)
	}
	ruleCases{
		"the size":          {after("t", api.LimitsChange{Size: new(99)}), "100 bytes"},
		"a size that fits":  {after("t", api.LimitsChange{Size: new(100)}), ""},
		"writes":            {after("t", api.LimitsChange{Writes: new(9)}), "10 writes"},
		"reads, by default": {after("", api.LimitsChange{Reads: new(19)}), "20 reads"},
		"another table":     {after("u", api.LimitsChange{Writes: new(9)}), ""},
		"transactions":      {after("t", api.LimitsChange{TxnOps: new(200)}), "large transactions"},
		"an unused default": {after("", api.LimitsChange{TxnOps: new(200)}), ""},
	}.check(t)
}

func TestShorterHistoriesNameWhatTheyDiscard(t *testing.T) {
	lossesOf := func(present api.History, change HistoryChange) []string {
		table := api.Table{Name: "t", History: present, InForce: api.TableLimits{Keep: present.DefaultKeep()}}
		return change.lossesOf([]api.Table{table}, api.TableLimits{})
	}
	keep := func(seconds int) api.LimitsChange { return api.LimitsChange{Keep: &seconds} }

	ruleCases{
		"a shorter retention":     {lossesOf("2h", HistoryChange{Table: "t", History: "1h"}), "from 2h to 1h"},
		"a longer retention":      {lossesOf("1h", HistoryChange{Table: "t", History: "2h"}), ""},
		"a first retention":       {lossesOf(api.HistoryManual, HistoryChange{Table: "t", History: "1h"}), "from manual"},
		"a first history":         {lossesOf("", HistoryChange{Table: "t", History: "1h"}), ""},
		"manual after a day":      {lossesOf("24h", HistoryChange{Table: "t", History: api.HistoryManual}), "no longer keeps"},
		"manual after an hour":    {lossesOf("1h", HistoryChange{Table: "t", History: api.HistoryManual}), ""},
		"nothing kept":            {lossesOf("1h", HistoryChange{Table: "t", Limits: keep(api.NoLimit)}), "no longer keeps"},
		"more kept":               {lossesOf("1h", HistoryChange{Table: "t", Limits: keep(7200)}), ""},
		"a short default for all": {lossesOf("1h", HistoryChange{Limits: keep(60)}), "no longer keeps"},
	}.check(t)
}

func TestChangesOfNodesWarnOfVitalZonesAndOfTheLastIssuer(t *testing.T) {
	members := []api.Member{
		{Node: "a", Zone: "x", Live: true}, {Node: "b", Zone: "y", Live: true}, {Node: "c", Zone: "z"}, {Node: "d", Zone: "x", Live: true},
	}
	table := &api.Table{Name: "t", Replicas: []api.Replica{{Node: "a", Voter: true}, {Node: "b", Voter: true}, {Node: "c", Voter: true}}}
	isIssuer := func(node string) bool { return node != "d" }
	ruleCases{
		"the last node of a zone": {removalWarnings(members, []string{"c"}), "zone x would stop the cluster"},
		"a spare node":            {removalWarnings(members, []string{"d"}), ""},
		"a move between zones":    {moveWarnings(members, table, "c", "d"), "zone x would stop table t"},
		"a move within a zone":    {moveWarnings(members, table, "a", "d"), ""},
		"a fourth replica":        {countWarnings(members, table, 4), "zone x would stop table t"},
		"the live issuers":        {issuerWarnings(members, isIssuer, []string{"a", "b"}), "no other issuer"},
		"one of two issuers":      {issuerWarnings(members, isIssuer, []string{"a"}), ""},
	}.check(t)
}
