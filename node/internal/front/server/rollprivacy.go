package server

import (
	"bytes"
	"encoding/json"
	"slices"

	"tidal/node/api"
)

// An operator's command may contain a secret, and so may its output. Both get into the plan, and into any sentence of the
// journal. So only an admin sees the commands and the sentences of a roll that runs commands.

// hiddenFromRole stands in for each such text.
const hiddenFromRole = "(only an admin sees this)"

// commandFields returns the fields of a plan's options that hold commands.
func commandFields() []string {
	return []string{"command", "if", "hook_before", "hook_after", "hook_undo", "hook_before_handover", "hook_after_handover"}
}

// sentenceFields returns the fields of a plan, a report and a node's record that may quote a command or its output.
func sentenceFields() []string { return []string{"why", "hint", "detail", "command_failure"} }

// runsCommands also returns true for a plan that cannot be read.
func runsCommands(plan json.RawMessage) bool {
	var parsed struct {
		Options map[string]json.RawMessage `json:"options"`
	}
	if len(plan) > 0 && json.Unmarshal(plan, &parsed) != nil {
		return true
	}
	return slices.ContainsFunc(commandFields(), func(field string) bool { return parsed.Options[field] != nil })
}

// withoutCommands returns a roll as the roles other than admin see it.
func withoutCommands(roll api.Roll) api.Roll {
	if !runsCommands(roll.Plan) {
		return roll
	}

	roll.Why = hideSentence(roll.Why)
	roll.Plan = hideFields(roll.Plan)
	roll.Report = hideFields(roll.Report)

	roll.Nodes = slices.Clone(roll.Nodes)
	for i := range roll.Nodes {
		roll.Nodes[i].Note = hideSentence(roll.Nodes[i].Note)
		roll.Nodes[i].Data = hideFields(roll.Nodes[i].Data)
	}
	return roll
}

func hideSentence(text string) string {
	if text == "" {
		return ""
	}
	return hiddenFromRole
}

// hideFields hides the commands and the sentences at any depth of a document. A node stores such documents without knowing
// their types. It returns nil for one that cannot be read.
func hideFields(document json.RawMessage) json.RawMessage {
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.UseNumber() // A float would round large numbers.

	var value any
	if decoder.Decode(&value) != nil {
		return nil
	}
	hideFieldsIn(value)

	hidden, err := json.Marshal(value)
	if err != nil {
		return nil
	}
	return hidden
}

func hideFieldsIn(value any) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			hideFieldsIn(element)
		}
	case map[string]any:
		for field, content := range value {
			text, isText := content.(string)
			if isText && slices.Contains(slices.Concat(commandFields(), sentenceFields()), field) {
				value[field] = hideSentence(text)
			}
			hideFieldsIn(content)
		}
	}
}
