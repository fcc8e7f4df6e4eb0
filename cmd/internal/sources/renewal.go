package sources

import (
	"errors"
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/sync/git"
)

// adviseRenewal adds the command that replaces a source's credentials to an error that they have caused.
func adviseRenewal(sp git.Spec, err error) error {
	if !errors.Is(err, git.AuthFailed) {
		return err
	}
	flag, alternative := "--token-file", ""
	switch {
	case !strings.HasPrefix(sp.URL, "http://") && !strings.HasPrefix(sp.URL, "https://"):
		flag = "--key-file"
	case sp.Auth.Issuer != nil:
		flag = "--forge-token-file"
		alternative = ", or use --github-app-key-file"
	}
	return fmt.Errorf("%w; for new credentials, run `gitopsctl source set %s %s FILE`%s", err, sp.Name, flag, alternative)
}
