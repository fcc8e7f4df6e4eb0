package measure

import (
	"context"
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/deploy/analysis"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// queryPrometheus runs a query with the current values of its secrets.
func (mt *Meter) queryPrometheus(ctx context.Context, server, query string, auth manifest.QueryAuth) (float64, error) {
	token, err := mt.secretText(auth.Token)
	if err != nil {
		return 0, err
	}
	ca, err := mt.secretText(auth.CA)
	if err != nil {
		return 0, err
	}
	return analysis.Credentials{Token: token, CA: ca}.Query(ctx, server, query)
}

func (mt *Meter) secretText(name string) (string, error) {
	if name == "" {
		return "", nil
	}
	secret, ok := mt.View().Secrets.Get(name)
	if !ok {
		return "", fmt.Errorf("secret %s has no value; run `gitopsctl secret set %s`", name, name)
	}
	value, err := mt.cfg.OpenSecret(secret.Value)
	if err != nil {
		return "", fmt.Errorf("open secret %s: %w", name, err)
	}
	return strings.TrimSpace(string(value)), nil
}
