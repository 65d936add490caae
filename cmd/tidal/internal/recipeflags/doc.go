// Package recipeflags has the flags that describe a recipe, which `tidal roll init` and `tidal context add` share.
package recipeflags
