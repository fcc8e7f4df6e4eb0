package taskrun

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/disk/volumeplugin"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file mounts volumes through plugins. Each mount request has an empty file, ID.DRIVER.VOLUME, that is written
// before the request is sent, so that a restarted agent can still release it.

func (j *Job) pluginMountsDir() string { return filepath.Join(j.TaskDir(), "plugins") }

func (j *Job) openPlugin(ctx context.Context, name string) (volumeplugin.Plugin, error) {
	return volumeplugin.Open(ctx, cmp.Or(j.cfg.PluginDir, volumeplugin.DefaultDir), name)
}

// mountPluginVolume returns the directory of a plugin's volume. It asks the plugin for each container, because the
// directory of a plugin that has stopped would be an empty one on this node's disk.
func (j *Job) mountPluginVolume(ctx context.Context, v manifest.Volume) (string, error) {
	runtime.BeginCall(ctx, catalog.TaskPreparing, "mounting volume %s with plugin %s", v.PluginName(), v.Driver)
	plugin, err := j.openPlugin(ctx, v.Driver)
	if err != nil {
		return "", err
	}
	switch exists, err := plugin.Exists(ctx, v.PluginName()); {
	case err != nil:
		return "", err
	case !exists && v.External:
		return "", fmt.Errorf("plugin %s has no volume %s; create it, or remove `external: true`", v.Driver, v.PluginName())
	case !exists:
		if err := plugin.Create(ctx, v.PluginName(), v.Options); err != nil {
			if exists, _ = plugin.Exists(ctx, v.PluginName()); !exists { // another task may have been faster
				return "", err
			}
		}
	}
	earlier, _ := filepath.Glob(filepath.Join(j.pluginMountsDir(), strings.Repeat("?", mountIDLength)+"."+v.Name))
	id := rand.Text()[:mountIDLength]
	record := filepath.Join(j.pluginMountsDir(), id+"."+v.Name)
	if err := writeOwned(record, strings.NewReader(""), "", "", 0o400); err != nil {
		return "", err
	}
	dir, err := plugin.Mount(ctx, v.PluginName(), id)
	if err != nil {
		earlier = []string{record}
	}
	for _, file := range earlier { // one request keeps the volume mounted for the whole task
		j.releasePluginMount(ctx, file)
	}
	return dir, err
}

const mountIDLength = 26

// releasePluginMounts ends the task's use of its plugin volumes.
func (j *Job) releasePluginMounts(ctx context.Context) {
	records, _ := os.ReadDir(j.pluginMountsDir()) // most tasks have none
	for _, record := range records {
		j.releasePluginMount(ctx, filepath.Join(j.pluginMountsDir(), record.Name()))
	}
}

// releasePluginMount only logs a failure, because a plugin that is gone must not keep a task from being removed.
func (j *Job) releasePluginMount(ctx context.Context, record string) {
	id, name, _ := strings.Cut(filepath.Base(record), ".")
	driver, volume, _ := strings.Cut(name, ".")
	plugin, err := j.openPlugin(ctx, driver)
	if err == nil {
		err = plugin.Unmount(ctx, volume, id)
	}
	if err = cmp.Or(os.Remove(record), err); err != nil {
		j.log.Warn("failed to unmount a plugin's volume", "task", j.Task.ID, "volume", volume, "err", err)
	}
}
