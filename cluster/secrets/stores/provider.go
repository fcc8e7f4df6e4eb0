package stores

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/cluster/internal/program"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	httpTimeout    = 10 * time.Second
	commandTimeout = 30 * time.Second
	maxResponse    = 1 << 20
	maxValues      = manifest.MaxSecret / 2 // one log entry holds them twice
)

var errTooLarge = fmt.Errorf("the values exceed the limit of %s; split the path", manifest.Bytes(maxValues))

// Command is the program of the stores of kind command. It runs with the agent's privileges, so only the agent's
// own configuration can name it.
type Command struct {
	Path string // empty if this server has none
	// Log is the file that receives the standard error of the latest failed run. It may hold secrets.
	Log string
}

func (c Command) resolve() (string, error) { return program.Resolve("store", c.Path) }

// run returns the output of `PROGRAM STORE PATH`.
func (c Command) run(ctx context.Context, store, path string) ([]byte, error) {
	name, err := c.resolve()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var out, log program.Tail
	cmd := program.Command(ctx, name, store, path)
	cmd.Stdout, cmd.Stderr = &out, &log
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		_ = os.WriteFile(c.Log, log.Data, 0o600) // the exit status is reported regardless
		if ctx.Err() != nil {
			err = fmt.Errorf("no result within %s", commandTimeout)
		}
		return nil, fmt.Errorf("%s: %w; see %s on the leader", c.Path, err, c.Log)
	}
	if out.IsCut {
		return nil, errTooLarge
	}
	return out.Data, nil
}

// provider talks to one store. Its errors never quote a response, which may hold secrets.
type provider struct {
	api.StoreSettings
	credentials
	command Command
}

// statusError is an HTTP status other than success.
type statusError int

func (e statusError) Error() string {
	hint := map[statusError]string{
		http.StatusUnauthorized:       "; check the token",
		http.StatusForbidden:          "; check the token and its policy",
		http.StatusNotFound:           "; check the path, which is MOUNT/data/NAME in Vault's KV version 2",
		http.StatusServiceUnavailable: "; it may be sealed",
	}
	return fmt.Sprintf("the store answered %d %s%s", int(e), http.StatusText(int(e)), hint[e])
}

// call sends a GET request, or a PUT if there is a body.
func (p provider) call(ctx context.Context, path string, body any) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, httpTimeout)
	defer cancel()
	method, data := http.MethodGet, []byte(nil)
	if body != nil {
		method, data = http.MethodPut, manifest.Canonical(body)
	}
	if p.Kind == api.StoreVault {
		path = "v1/" + path
	}
	req, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(p.URL, "/")+"/"+path, bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	if p.Kind == api.StoreVault {
		req.Header.Set("X-Vault-Token", string(p.Token))
	} else if p.Token != "" {
		req.Header.Set("Authorization", "Bearer "+string(p.Token))
	}
	if p.Namespace != "" {
		req.Header.Set("X-Vault-Namespace", p.Namespace)
	}
	transport := outbound.NewTransport(outbound.Options{TLS: outbound.Trusting(p.CA)})
	resp, err := transport.RoundTrip(req) // follows no redirect, which would pass the token on
	if err != nil {
		return nil, describeNetworkError(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return nil, statusError(resp.StatusCode)
	}
	if data, err = io.ReadAll(io.LimitReader(resp.Body, maxResponse+1)); err != nil {
		return nil, describeNetworkError(err)
	} else if len(data) > maxResponse {
		return nil, errTooLarge
	}
	return data, nil
}

// describeNetworkError omits the local port, so that a lasting failure is logged once.
func describeNetworkError(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the store did not answer within %s", httpTimeout)
	}
	if e, ok := errors.AsType[*net.DNSError](err); ok {
		return fmt.Errorf("cannot resolve %s", e.Name)
	}
	if e, ok := errors.AsType[*net.OpError](err); ok {
		err = e.Err
	}
	return fmt.Errorf("cannot reach the store: %.200s", err.Error())
}

// response is what Vault returns for a path, a renewal or a token.
type response struct {
	LeaseID   string                     `json:"lease_id"`
	Seconds   int                        `json:"lease_duration"`
	Renewable bool                       `json:"renewable"`
	Data      map[string]json.RawMessage `json:"data"`
}

func (r response) ttl() time.Duration { return time.Duration(r.Seconds) * time.Second }

var errNotAnObject = errors.New("the response is not a JSON object with values")

func (p provider) callVault(ctx context.Context, path string, body any) (r response, err error) {
	data, err := p.call(ctx, path, body)
	if err == nil && json.Unmarshal(data, &r) != nil {
		err = errNotAnObject
	}
	return r, err
}

// read returns the keys of a path. Only Vault grants leases.
func (p provider) read(ctx context.Context, path string) (r response, err error) {
	var data []byte
	switch p.Kind {
	case api.StoreVault:
		r, err = p.callVault(ctx, path, nil)
		isVersioned := len(r.Data) == 2 && r.Data["data"] != nil && bytes.HasPrefix(r.Data["metadata"], []byte("{"))
		if !isVersioned {
			return r, err
		}
		data, r.Data = r.Data["data"], nil
	case api.StoreCommand:
		data, err = p.command.run(ctx, p.Name, path)
	default:
		data, err = p.call(ctx, path, nil)
	}
	if err == nil && (!utf8.Valid(data) || json.Unmarshal(data, &r.Data) != nil) {
		err = errNotAnObject
	}
	return r, err
}

// variables converts the keys. A value that is not a string stays JSON, and null is empty.
func (r response) variables() (out []manifest.Variable, err error) {
	if len(r.Data) == 0 { // more likely a failure than a wish to unset everything
		return nil, errNotAnObject
	}
	for _, key := range slices.Sorted(maps.Keys(r.Data)) {
		var value string
		isJSON := json.Unmarshal(r.Data[key], &value) != nil
		if isJSON {
			value = string(r.Data[key])
		}
		if key == "" || strings.ContainsAny(key, "=\x00\n") || strings.ContainsRune(value, 0) {
			return nil, errors.New("a key is empty or has = or a line break, or a value has a NUL byte; " +
				"encode binary data as base64")
		}
		out = append(out, manifest.Variable{Name: key, Value: value, Plain: value == "", JSON: isJSON})
	}
	return out, nil
}

// renewToken keeps the store's own token alive, and returns when to do so again. It reports a token that will end.
func (p provider) renewToken(ctx context.Context) (time.Duration, error) {
	const warnWithin = 7 * 24 * time.Hour
	data, err := p.call(ctx, "auth/token/lookup-self", nil)
	if err != nil {
		return 0, fmt.Errorf("cannot check its token: %w", err)
	}
	var token struct {
		Data struct {
			TTL, Period int
			Renewable   bool
			Role        string
			Limit       int `json:"explicit_max_ttl"`
			FirstTTL    int `json:"creation_ttl"`
		}
		Auth response
	}
	if json.Unmarshal(data, &token) != nil {
		return 0, errNotAnObject
	}
	ttl := time.Duration(token.Data.TTL) * time.Second
	if ttl == 0 {
		return time.Hour, nil // it never expires
	}
	isPeriodic := token.Data.Period > 0
	if token.Data.Renewable {
		// The period of a token role is not in the lookup. Such a token shows by getting its period whatever it requests.
		request, mayHavePeriod := map[string]int{}, !isPeriodic && token.Data.Role != ""
		if mayHavePeriod {
			request["increment"] = token.Data.FirstTTL + 1
		}
		if data, err = p.call(ctx, "auth/token/renew-self", request); err != nil {
			return 0, fmt.Errorf("cannot renew its token: %w", err)
		} else if json.Unmarshal(data, &token) != nil {
			return 0, errNotAnObject
		}
		ttl = token.Auth.ttl()
		isPeriodic = isPeriodic || mayHavePeriod && token.Auth.Seconds >= token.Data.FirstTTL &&
			token.Auth.Seconds != request["increment"]
	}
	if isEndless := isPeriodic && token.Data.Limit == 0; !isEndless && ttl < warnWithin {
		err = errors.New("its token can expire within 7 days, and its leases with it; set a periodic token")
	}
	return min(ttl/3, time.Hour), err
}
