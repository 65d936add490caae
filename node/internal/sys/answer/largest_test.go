package answer_test

import (
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
)

func TestLargestAnswerFollowsTheMemoryLimit(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name        string
		heap        quota.Memory
		bytes, rows int
		want        api.Code
	}{
		{"the largest answer without a limit", 0, 256 << 20, 2_000_000, ""},
		{"the largest answer in 2 GiB", 1843 << 20, 256 << 20, 2_000_000, ""},
		{"100 MB in 512 MiB", 460 << 20, 100e6, 2000, ""},
		{"120 MB in 512 MiB", 460 << 20, 120e6, 2000, api.CodeTooLarge},
		{"a million tiny rows in 512 MiB", 460 << 20, 10e6, 1_000_000, api.CodeTooLarge},
		{"the largest value under a tiny limit", 64 << 20, api.MaxRequestBytes, 1, ""},
	} {
		budget := answer.New(answer.Options{Node: "a", Memory: test.heap})
		ctx := answer.With(t.Context(), budget.Reserve(quota.Holder{Table: "t"}))
		_, err := answer.Read(ctx, func(costs answer.Costs) (*int, error) { return new(int), costs.Hold(test.bytes, test.rows) })
		if got := api.CodeOf(err); got != test.want {
			t.Errorf("%s: the code is %q, want %q", test.name, got, test.want)
		}
		if err == nil {
			continue
		}
		afterWrite := api.AsError(answer.AfterWrite(err))
		if afterWrite.Code != api.CodeTooLarge || !strings.Contains(afterWrite.Message, "was applied") {
			t.Errorf("%s: after a write the error is %v, want too-large and the outcome", test.name, afterWrite)
		}
	}
}
