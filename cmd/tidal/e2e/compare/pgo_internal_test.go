package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/pprof/profile"
)

// profileOf returns a profile with one sample of three frames.
func profileOf(leaf string, spent time.Duration) *profile.Profile {
	binary := &profile.Mapping{ID: 1, File: "/home/someone/bin/tidal"}
	sample := &profile.Sample{Value: []int64{100, int64(spent)}}
	p := &profile.Profile{
		SampleType: []*profile.ValueType{{Type: "samples", Unit: "count"}, {Type: "cpu", Unit: "nanoseconds"}},
		PeriodType: &profile.ValueType{Type: "cpu", Unit: "nanoseconds"},
		Mapping:    []*profile.Mapping{binary}, Sample: []*profile.Sample{sample},
	}
	for i, name := range []string{leaf, "caller", "outermost"} {
		function := &profile.Function{ID: uint64(i + 1), Name: name, Filename: "/home/someone/tidal/main.go", StartLine: 3}
		p.Function = append(p.Function, function)
		p.Location = append(p.Location, &profile.Location{ID: uint64(i + 1), Mapping: binary, Line: []profile.Line{{Function: function, Line: 7}}})
	}
	sample.Location = p.Location
	return p
}

func TestProfileForTheCompilerWeighsShapesAlikeAndHasNoPath(t *testing.T) {
	var shapes []*profile.Profile
	for leaf, spent := range map[string]time.Duration{"short": time.Second, "long": 40 * time.Second} {
		shape, err := weighShape([]*profile.Profile{profileOf(leaf, spent)})
		if err != nil {
			t.Fatal(err)
		}
		shapes = append(shapes, shape)
	}

	path := t.TempDir() + "/default.pgo"
	if err := writeProfile(path, shapes); err != nil {
		t.Fatal(err)
	}
	content, _ := os.ReadFile(path)
	written, err := profile.ParseData(content)
	if err != nil {
		t.Fatal(err)
	}

	if text := written.String(); strings.Contains(text, "/home") || strings.Contains(text, "outermost") || len(written.Sample) != 2 {
		t.Errorf("the profile is:\n%s", text)
	}
	for _, sample := range written.Sample {
		call := sample.Location[1].Line[0]
		if time.Duration(sample.Value[cpuValue]) != shapeWeight || call.Line-call.Function.StartLine != 4 {
			t.Errorf("a sample has the values %v, and its call is %+v", sample.Value, call)
		}
	}
}
