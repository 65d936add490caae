package server

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/kit/clip"
)

// Rolls keeps the lock and the journal of rolls. Its errors are *api.Error.
type Rolls interface {
	// Rolls lists the recent rolls, newest first, without plans, reports and nodes.
	Rolls(ctx context.Context) ([]api.Roll, error)
	// Roll returns one roll; id 0 selects the newest.
	Roll(ctx context.Context, id uint64) (api.Roll, error)
	// ChangeRoll returns the updated roll. Plan, report and nodes are included only for start and take.
	ChangeRoll(ctx context.Context, action api.RollAction, id uint64, c api.RollChange) (api.Roll, error)
}

// maxRollBody is the limit of the body of a change of a roll.
const maxRollBody = api.MaxRollPlan + 16<<10

// listRolls answers GET /v1/rolls.
func (x *exchange) listRolls() error {
	if _, err := x.query(); err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	rolls, err := x.s.o.Rolls.Rolls(ctx)
	if err != nil {
		return err
	}

	// The list lacks the plans, which tell whether a reason may quote a command.
	for i := range rolls {
		if x.principal.Role == api.RoleAdmin || rolls[i].Why == "" {
			continue
		}
		whole, readErr := x.s.o.Rolls.Roll(ctx, rolls[i].ID)
		if readErr != nil || runsCommands(whole.Plan) {
			rolls[i].Why = hiddenFromRole
		}
	}
	return x.json(http.StatusOK, api.RollList{Rolls: rolls})
}

// getRoll answers GET /v1/rolls/{roll}.
func (x *exchange) getRoll() error {
	if _, err := x.query(); err != nil {
		return err
	}
	id, err := x.rollID()
	if err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	roll, err := x.s.o.Rolls.Roll(ctx, id)
	if err != nil {
		return err
	}

	if x.principal.Role != api.RoleAdmin {
		roll = withoutCommands(roll)
	}
	return x.json(http.StatusOK, roll)
}

// rollID parses the roll id in the path; "last" is 0.
func (x *exchange) rollID() (uint64, error) {
	if x.param == "last" {
		return 0, nil
	}
	id, err := strconv.ParseUint(x.param, 10, 64)
	if err != nil || id == 0 {
		return 0, apierr.BadRequest("%q in the path is not a roll number", clip.Input(x.param))
	}
	return id, nil
}

// changeRoll answers POST /v1/rolls and POST /v1/rolls/{roll}/ACTION.
func (x *exchange) changeRoll(a api.RollAction) error {
	c, err := readJSON[api.RollChange](x, maxRollBody, "the change of the roll")
	if err != nil {
		return err
	}
	var id uint64
	if a != api.RollStart {
		if id, err = x.rollID(); err != nil {
			return err
		}
		if id == 0 {
			return apierr.BadRequest("a change needs the roll's number, because a newer roll may have started; GET /v1/rolls/last shows the number")
		}
	}
	if c.By == "" {
		c.By = x.principal.Name
	}
	if err = c.Check(a); err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	roll, err := x.s.o.Rolls.ChangeRoll(ctx, a, id, c)
	if err != nil {
		return x.changeError(ctx, err)
	}
	if a == api.RollStart {
		return x.json(http.StatusCreated, roll)
	}
	return x.json(http.StatusOK, roll)
}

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
