package health

import (
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"tidal/node/backup/archive"
)

func TestArchiverMetricsShowTheVerdictAndAreThoseOfTheManual(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/reference/monitoring.md")
	if err != nil {
		t.Fatal(err)
	}
	for fault, healthy := range map[string]string{"": "1", "broken": "0"} {
		health := archive.Health{Verdict: archive.Verdict{Stored: time.Unix(7, 0), Table: "t", Cause: "why\xff", Fault: fault}, Losses: 2}
		handler := promhttp.HandlerFor(archiveMetrics(func() archive.Health { return health }), promhttp.HandlerOpts{})
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
		text := answer.Body.String()
		for _, want := range []string{"healthy " + healthy, "losses 2", "stored_timestamp_seconds 7", `problem_info{cause="why?",fault="` + fault + `",table="t"} 1`} {
			if !strings.Contains(text, "\ntidal_archive_"+want+"\n") {
				t.Errorf("the metrics lack %s:\n%s", want, text)
			}
		}
		if served, described := metricsIn(text), metricsIn(string(page)); !slices.Equal(served, described) {
			t.Errorf("the archiver serves %v, and the manual has %v", served, described)
		}
	}
}

func metricsIn(text string) []string {
	names := regexp.MustCompile(`tidal_archive_\w+`).FindAllString(text, -1)
	slices.Sort(names)
	return slices.Compact(names)
}
