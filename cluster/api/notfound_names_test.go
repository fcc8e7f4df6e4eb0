package api

import (
	"strings"
	"testing"
)

func TestNotFoundListsANameOnce(t *testing.T) {
	t.Parallel()
	if err := NotFoundf("stack or source", "nope", []string{"shop", "blog", "shop"}); !strings.HasSuffix(err.Message, ": blog, shop") {
		t.Error(err)
	}
}
