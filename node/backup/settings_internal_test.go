package backup

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"tidal/node/api"
)

func TestEveryFieldOfATableIsASettingOrKnownToBeNone(t *testing.T) {
	t.Parallel()
	known := strings.Fields(`Name ID Owner Term Place Replicas Moving InForce ZonesInForce Restore
		State Frontier Writes P99 Usage Activity`)
	for _, setting := range tableSettings() {
		known = append(known, setting.field)
	}
	for field := range reflect.TypeFor[api.Table]().Fields() {
		if !slices.Contains(known, field.Name) {
			t.Errorf("add api.Table.%s to tableSettings, or to this test if no operator sets it", field.Name)
		}
	}
}

func TestRestoreSetsEveryLimit(t *testing.T) {
	t.Parallel()
	var saved api.TableLimits
	for field, value := range reflect.ValueOf(&saved).Elem().Fields() {
		value.SetInt(int64(field.Index[0] + 1))
	}
	l := &loader{Source: Source{Limits: saved}}
	if got := (api.TableLimits{}).Apply(l.finalLimits().Change()); got != saved {
		t.Errorf("got %+v, want %+v", got, saved)
	}
}
