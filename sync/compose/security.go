package compose

import (
	"cmp"
	"errors"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// security normalizes security_opt to KEY=VALUE, and separates no-new-privileges. The last of duplicate keys wins.
func (c *converter) security(in types.ServiceConfig) (opts []string, noNewPrivs bool) {
	for _, o := range in.SecurityOpt {
		key, value, ok := strings.Cut(o, "=")
		if !ok {
			key, value, _ = strings.Cut(o, ":")
		}
		switch key {
		case "no-new-privileges":
			on, err := strconv.ParseBool(value)
			noNewPrivs = value == "" || on
			if err != nil && value != "" {
				c.Refuse(in.Name, "security_opt", "%q: use no-new-privileges:true", o)
			}
			continue
		case "seccomp":
			opts = slices.DeleteFunc(opts, func(o string) bool { return strings.HasPrefix(o, "seccomp=") })
			if value == "builtin" {
				continue // Docker's name for the default profile
			}
			if value != "unconfined" {
				if profile := c.seccomp(in.Name, value); profile != "" {
					opts = append(opts, profile)
				}
				continue
			}
		case "label":
			if value != "disable" {
				c.Notice(in.Name, "security_opt", "security_opt: %q is ignored: containers get no SELinux labels", o)
			}
			continue
		case "systempaths":
			if value != "unconfined" {
				c.Refuse(in.Name, "security_opt", "%q: use systempaths=unconfined", o)
			}
		case "apparmor":
			if strings.TrimSpace(value) == "" { // an empty name would disable AppArmor
				c.Refuse(in.Name, "security_opt", "%q: use the name of a profile, or unconfined", o)
			}
		default:
			c.Refuse(in.Name, "security_opt",
				"unknown value %q; use no-new-privileges, seccomp, apparmor, label or systempaths", o)
		}
		opts = append(opts, key+"="+value)
	}
	return sorted(opts), noNewPrivs
}

// seccomp reads a profile from the repository and returns its resolved option, or "" after reporting an error.
func (c *converter) seccomp(service, file string) string {
	pos, _ := c.Locate("services", service, "security_opt")
	if path.IsAbs(file) || file == "" {
		c.Refuse(service, "security_opt",
			"seccomp=%s is not a repository file; use a relative path such as seccomp=profile.json, or unconfined",
			file)
		return ""
	}
	name := path.Join(c.plan.Dir, file)
	data, err := c.Tree.Read(name)
	if err != nil {
		c.Unreadable(name, err, pos)
		return ""
	}
	profile, err := manifest.ParseSeccomp(data)
	if err != nil {
		at := manifest.Pos{File: name}
		if bad, ok := errors.AsType[*manifest.SeccompError](err); ok {
			at.Line = bad.Line
		}
		c.Add(manifest.Error, "seccomp", at, service, "seccomp profile: %v", err)
		return ""
	}
	d := checkout.Digest(data)
	c.blobs[d] = manifest.BlobRef{Path: name, Size: int64(len(data))}
	return profile.Option(d)
}

func (c *converter) devices(in types.ServiceConfig) []manifest.Device {
	var out []manifest.Device
	for _, d := range in.Devices {
		if cdiName.MatchString(d.Source) {
			continue // see cdiDevices
		}
		if !path.IsAbs(d.Source) {
			c.Refuse(in.Name, "devices", "%q is not a device file; use a path such as /dev/ttyUSB0", d.Source)
			continue
		}
		dev := manifest.Device{Source: path.Clean(d.Source), Target: d.Target, Permissions: d.Permissions}
		dev.Target = cmp.Or(dev.Target, dev.Source)
		if dev.Permissions == "rwm" {
			dev.Permissions = ""
		}
		if strings.Trim(dev.Permissions, "rwm") != "" {
			c.Refuse(in.Name, "devices", "%q: invalid permissions %q; use r, w and m", d.Source, d.Permissions)
		}
		out = append(out, dev)
	}
	return out
}

func ulimits(in types.ServiceConfig) []manifest.Ulimit {
	var out []manifest.Ulimit
	for _, name := range sortedKeys(in.Ulimits) {
		u := in.Ulimits[name]
		if u == nil {
			continue
		}
		soft, hard := int64(u.Soft), int64(u.Hard)
		if u.Single != 0 {
			soft, hard = int64(u.Single), int64(u.Single)
		}
		out = append(out, manifest.Ulimit{Name: name, Soft: soft, Hard: hard})
	}
	return out
}
