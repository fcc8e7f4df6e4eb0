package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/contrib/apparmor"
)

const appArmorTimeout = time.Minute

// appArmorProfile is the name of the default profile. Each agent has its own, so that teardown can unload it.
func (r *Runtime) appArmorProfile() string { return r.o.Namespace + "-default" }

// loadAppArmor loads the default profile and returns its name, or "" if this machine cannot use one.
func (r *Runtime) loadAppArmor(ctx context.Context) string {
	on, err := os.ReadFile("/sys/module/apparmor/parameters/enabled")
	if err != nil || !strings.HasPrefix(string(on), "Y") || r.o.Guest {
		return ""
	}
	name := r.appArmorProfile()
	if err := replaceProfile(ctx, name); err != nil {
		// An earlier version may be loaded, or the parser may accept containerd's own template.
		if err := apparmor.LoadDefaultProfile(name); err != nil {
			r.o.Logger.Warn("containers run without an AppArmor profile", "error", err)
			return ""
		}
		r.o.Logger.Warn("failed to update the AppArmor profile", "error", err)
	}
	return name
}

func replaceProfile(ctx context.Context, name string) error {
	profile, err := defaultProfile(name)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, appArmorTimeout)
	defer cancel()
	parser := exec.CommandContext(ctx, "apparmor_parser", "--skip-cache", "--replace")
	parser.Stdin = strings.NewReader(profile)
	if out, err := parser.CombinedOutput(); err != nil {
		return fmt.Errorf("apparmor_parser: %w: %s", err, out)
	}
	return nil
}

// defaultProfile extends containerd's profile. Ubuntu's kernels from 6.17 on label processes that enter a container
// as NAME//&unconfined, and the template would not let those signal or trace even their own children.
func defaultProfile(name string) (string, error) {
	template, err := apparmor.DumpDefaultProfile(name)
	if err != nil {
		return "", err
	}
	body, isClosed := strings.CutSuffix(strings.TrimSpace(template), "}")
	if !isClosed {
		return "", errors.New("containerd's AppArmor template has an unknown form")
	}
	const stacked = "  signal (send,receive) peer=\"%[1]s//&unconfined\",\n" +
		"  ptrace (trace,tracedby,read,readby) peer=\"%[1]s//&unconfined\",\n}\n"
	return body + fmt.Sprintf(stacked, name), nil
}

// unloadAppArmor removes the profile from the kernel.
func (r *Runtime) unloadAppArmor() error {
	err := os.WriteFile("/sys/kernel/security/apparmor/.remove", []byte(r.appArmorProfile()), 0)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !r.host.userNS { // a guest may not manage profiles
		return fmt.Errorf("unload AppArmor profile %s: %w", r.appArmorProfile(), err)
	}
	return nil
}
