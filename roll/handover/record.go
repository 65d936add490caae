package handover

import "encoding/json"

// Record describes a handover that has begun and not ended. The journal has it in the data of the node that steps down.
type Record struct {
	// Successor is empty if the system chooses several, as NATS does for its streams.
	Successor string `json:"successor,omitempty"`
	// AwaitsHook is set from the start of the handover until the hook after it has succeeded.
	AwaitsHook bool `json:"awaits_hook,omitempty"`
	// HoldsPoolers is set while the poolers may be holding their clients.
	HoldsPoolers bool `json:"holds_poolers,omitempty"`
}

// Of returns the record in the data of a node, or an empty one.
func Of(data []byte) Record {
	var stored struct {
		Handover Record `json:"handover"`
	}
	_ = json.Unmarshal(data, &stored) // A roll that is resumed reports data that it cannot read.
	return stored.Handover
}
