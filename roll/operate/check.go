package operate

import "tidal/roll/contexts"

// CheckContext validates the settings that a roll would use for the context t, which comes from the
// operator's file at path. It contacts no node. If fileOnly is set, it does not read the
// certificates either.
func CheckContext(selector contexts.Selector, path string, t contexts.Target, fileOnly bool) error {
	o, err := optionsOf(emptyRequest(t), t)
	if err != nil {
		return err
	}
	for _, name := range t.Roll.SharesHosts {
		if _, err = neighbourTarget(selector, path, t, name); err != nil {
			return err
		}
	}
	if !t.IsGeneric() {
		return nil
	}
	conf, err := contexts.ReadRecipe(path, t)
	if err != nil {
		return err
	}
	if o.MaxRefusals > 0 && t.Canary == nil && t.Profile == "" {
		return noCanary(t.Name)
	}
	if err = checkPlaceholders(conf, o); err != nil {
		return err
	}
	return contexts.CheckReferences(selector, path, t, fileOnly)
}
