package volumes_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
)

func TestScenarios(t *testing.T) { world.RunScenarios(t, "testdata") }
