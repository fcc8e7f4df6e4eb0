package preflight

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"runtime"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file holds the test deployment: its image, its stack, and what must work once it runs.

// TestStack returns a Compose file whose server publishes the port. It takes no virtual IPs, which could collide
// with those of a running agent.
func TestStack(port int) []byte {
	return fmt.Appendf(nil, `name: check
services:
  client: &base
    image: gitopsd/check:1
    pull_policy: never
    command: [/keeper, trial, ":8080"]
    extra_hosts: ["host:host-gateway"]
    deploy: {endpoint_mode: dnsrr}
  server:
    <<: *base
    deploy: {endpoint_mode: dnsrr}
    ports: [{target: 8080, published: %d, mode: host}]
`, port)
}

// TestImage returns the stack's image in the format of docker save.
func TestImage(keeper []byte) io.Reader {
	layer := archive(map[string][]byte{"keeper": keeper})
	return bytes.NewReader(archive(map[string][]byte{
		"layer.tar": layer,
		"config.json": fmt.Appendf(nil, `{"os":"linux","architecture":%q,"rootfs":{"type":"layers","diff_ids":["sha256:%x"]}}`,
			runtime.GOARCH, sha256.Sum256(layer)),
		"manifest.json": []byte(`[{"Config":"config.json","RepoTags":["gitopsd/check:1"],"Layers":["layer.tar"]}]`),
	}))
}

func archive(files map[string][]byte) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, name := range slices.Sorted(maps.Keys(files)) { // a buffer cannot fail
		_ = w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(files[name]))})
		_, _ = w.Write(files[name])
	}
	_ = w.Close()
	return out.Bytes()
}

// DeployCheck is the name of the test deployment's result.
const DeployCheck = "deployment"

// Verify waits for the test stack, and uses its name and its published port.
func Verify(ctx context.Context, c *api.Client, keeper string, port int) Result {
	const openFirewall = "let the host's firewall accept traffic from and to gitopsd's bridges; see the hosts guide"
	var client string
	err := await.Stack(ctx, c, "check", func(stack status.StackStatus) (string, error) {
		for _, s := range stack.Services {
			for _, t := range s.Tasks {
				if s.Name == "client" {
					client = t.ID
				}
				if t.Report.Failures > 0 && t.Report.Reason.Message != "" {
					return "", errors.New(t.Report.Reason.Message)
				}
			}
		}
		switch {
		case stack.Ready:
			return "", nil
		case len(stack.Reasons) == 0:
			return "its tasks have not started", nil
		case stack.Outcome.Kind != "" && stack.Outcome.Kind != state.Deployed:
			return "", errors.New(stack.Reasons[0].Message)
		}
		return stack.Reasons[0].Message, nil
	})
	if err != nil {
		return Result{DeployCheck, Fail, "a test container did not start: " + err.Error(),
			"correct that cause, or see `journalctl -u containerd`"}
	}
	for _, step := range []struct{ address, problem string }{
		{"server:8080", "a container cannot reach another by name"},
		{fmt.Sprintf("host:%d", port), "a container cannot reach a published port"},
	} {
		var out bytes.Buffer
		request := api.ExecRequest{Task: client, Command: []string{"/keeper", "trial", step.address}}
		if code, err := c.Exec(ctx, request, api.ClientStreams{Stdout: io.Discard, Stderr: &out}); err != nil || code != 0 {
			return Result{DeployCheck, Fail, step.problem + ": " + cause(out.Bytes(), err), openFirewall}
		}
	}
	if out, err := exec.CommandContext(ctx, keeper, "trial", fmt.Sprintf("127.0.0.1:%d", port)).CombinedOutput(); err != nil {
		return Result{DeployCheck, Fail, "the host cannot reach a published port: " + cause(out, err), openFirewall}
	}
	return Result{DeployCheck, OK, "started two containers, resolved a name and reached a published port", ""}
}

func cause(output []byte, err error) string {
	if text := strings.TrimSpace(string(output)); text != "" {
		return text
	}
	return fmt.Sprint(err)
}
