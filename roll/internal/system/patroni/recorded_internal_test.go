package patroni

import (
	"context"
	"encoding/json"
	"flag"
	"maps"
	"net/http"
	"os"
	"strconv"
	"testing"
	"time"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

var (
	recordAs    = flag.String("record", "", "record the cluster of -nodes as testdata/`NAME`.json")
	recordNodes = flag.String("nodes", "", "the nodes to record, as JSON")
)

// recordedVersions are the folders of testdata. They ran PostgreSQL 15 and 18.
var recordedVersions = []string{"3.0.2", "4.1.5"}

// recordedQueries implements queries with a recording. live is needed only while it records.
type recordedQueries struct {
	recording *systemtest.Recording
	live      *client
}

func replay(recording *systemtest.Recording) system.Cluster {
	// A recorded answer never changes, so it is useless to wait for a replica.
	recording.Nodes[0].Values["catch_up_limit"] = "1ns"
	addAnswersOfLeaderStop(recording)

	recipe := system.Recipe{Nodes: recording.Nodes, Timeout: time.Minute}
	return &cluster{recipe: recipe, queries: recordedQueries{recording: recording}}
}

// addAnswersOfLeaderStop completes a recording that concerns only the members. It gets equal members without dependants.
func addAnswersOfLeaderStop(recording *systemtest.Recording) {
	plainAnswers := map[string]string{
		basicEquipmentQuery: `{}`, librariesQuery: `[]`, collationsQuery: `{}`, dependantsQuery: `{}`,
		unloggedTablesQuery: `[]`, runningSettingsQuery: `{}`, slotsWithoutLogQuery: `[]`,
		orderedHostRulesQuery: `[{"name": "the rule \"host replication all all\" of pg_hba.conf", "method": "trust"}]`,
	}
	for _, host := range []string{"127.0.0.11", "127.0.0.12", "127.0.0.13"} {
		for query, answer := range plainAnswers {
			key := "SQL " + host + subjectsOfLeaderStop()[query]
			if _, isRecorded := recording.Answers[key]; !isRecorded {
				recording.Answers[key] = systemtest.Answer{Value: []byte(answer)}
			}
		}
		recording.Answers["SQL "+host+" "+kindDirectory] = systemtest.Answer{Value: []byte(`[]`)}
	}
}

func (q recordedQueries) page(ctx context.Context, url string) ([]byte, error) {
	return q.recording.Ask("GET "+url, func() ([]byte, error) { return q.live.page(ctx, url) })
}

func (q recordedQueries) row(ctx context.Context, server databaseServer, query string) ([]byte, error) {
	subjects := map[string]string{slotsQuery: " slots", archiverQuery: " archiver", progressQuery: " progress", "select 1": " login"}
	maps.Copy(subjects, subjectsOfLeaderStop())
	for _, known := range factQueries() {
		subjects[known.sql] = " " + known.kind
	}
	return q.recording.Ask("SQL "+server.host+subjects[query], func() ([]byte, error) { return q.live.row(ctx, server, query) })
}

func subjectsOfLeaderStop() map[string]string {
	return map[string]string{
		basicEquipmentQuery:   " equipment",
		librariesQuery:        " " + kindLibraries,
		orderedHostRulesQuery: " ordered rules",
		collationsQuery:       " collations",
		dataFolderQuery:       " data folder",
		dependantsQuery:       " dependants",
		slotsWithoutLogQuery:  " slots without log",
		backlogQuery:          " backlog",
		backupsQuery:          " backups",
		unloggedTablesQuery:   " unlogged tables",
		runningSettingsQuery:  " running settings",
	}
}

func (q recordedQueries) table(ctx context.Context, server databaseServer, query string) (rows []map[string]string, _ error) {
	answer, err := q.recording.Ask("console "+server.host+" "+query, func() ([]byte, error) {
		live, err := q.live.table(ctx, server, query)
		if err != nil {
			return nil, err
		}
		return json.Marshal(live)
	})
	if err == nil {
		err = json.Unmarshal(answer, &rows)
	}
	return rows, err
}

func (recordedQueries) checkpoint(context.Context, databaseServer) error { return nil }

func (q recordedQueries) offersTLS(ctx context.Context, server databaseServer) (bool, error) {
	answer, err := q.recording.Ask("greet "+server.host, func() ([]byte, error) {
		offersTLS, err := q.live.offersTLS(ctx, server)
		return strconv.AppendBool(nil, offersTLS), err
	})
	return string(answer) == "true", err
}

// addressesOf knows one name, for the test of nodes that the recipe names otherwise than Patroni does.
func (recordedQueries) addressesOf(_ context.Context, host string) []string {
	if host == "second.example.com" {
		return []string{"127.0.0.12"}
	}
	return nil
}

// record asks a running cluster everything that the rules can ask. DESIGN.md has the command.
func record(t *testing.T) {
	t.Helper()
	recording := systemtest.Start(t, *recordNodes)
	recipe := system.Recipe{Nodes: recording.Nodes, HTTP: &http.Client{}, Getenv: os.Getenv, Timeout: 2 * time.Second}
	live := &cluster{recipe: recipe, queries: recordedQueries{recording: recording, live: &client{recipe: recipe}}}

	for _, described := range recording.Nodes {
		live.State(t.Context(), described.ID)
		live.Facts(t.Context(), described.ID)
	}
	live.observeFor(t.Context(), &system.Question{Nodes: []string{"a"}, LogsIn: true})
	_, _, _ = live.Outdated(t.Context(), "a") // The recording keeps an error too.
	recording.Save(t, *recordAs)
}
