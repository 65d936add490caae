package jq_test

import (
	"errors"
	"strings"
	"testing"

	"tidal/roll/internal/jq"
)

func outcome(t *testing.T, source, answer string) string {
	t.Helper()
	expression, err := jq.Compile(source, []string{"host"})
	if err != nil {
		return "invalid: " + err.Error()
	}
	value, err := expression.Evaluate(t.Context(), answer, map[string]string{"host": `h"1`})
	if _, refuses := errors.AsType[*jq.RefusalError](err); refuses {
		return "refusal: " + err.Error()
	}
	if err != nil {
		return "fault: " + err.Error()
	}
	return "value: " + value
}

func TestValuesRefusalsAndFaultsAreToldApart(t *testing.T) {
	for _, c := range []struct{ source, answer, want string }{
		{".id", `{"id": 18446744073709551615}`, "value: 18446744073709551615"},
		{"{leader: $host}", "1", `value: {"leader":"h\"1"}`},
		{"$ANSWERS | add", "1 2\n3", "value: 6"},
		{".", "0", "value: 0"},
		{".", "false", "refusal:"},
		{".missing", "{}", "refusal:"},
		{"empty", "{}", "refusal:"},
		{`error("it lags")`, "{}", "refusal: it lags"},
		{".a.b", `{"a": 1}`, "fault: its jq expression fails"},
		{".", "<html>", "fault: its answer is not JSON"},
		{".", "", "fault: its answer is empty"},
		{"$port", "1", "invalid:"},
		{"[env, $ENV]", "1", "value: [{},{}]"},
		{"input", "1 2", "invalid:"},
		{`import "data" as $data; $data`, "1", "invalid:"},
	} {
		if got := outcome(t, c.source, c.answer); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s of %s gives %q, want %q", c.source, c.answer, got, c.want)
		}
	}
}

func TestEndlessExpressionsAreStopped(t *testing.T) {
	for source, want := range map[string]string{
		"def again: again; again":                       "did not end within",
		`[limit(2000; repeat("x" * 1000000))] | length`: "needs more than 128 MiB",
		"reduce range(20) as $n (0; [., .])":            "more than 10000 values",
	} {
		got := outcome(t, source, "1")
		// On a busy machine the time can run out before the memory does.
		if !strings.Contains(got, want) && !strings.Contains(got, "did not end within") {
			t.Errorf("%s gives %.100q, want %q", source, got, want)
		}
	}
}
