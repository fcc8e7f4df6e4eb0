container:
  devices: [{source: /dev/sda, target: /dev/xvda}, {source: /dev/null/../kmsg, target: /dev/null}]
  cgroupRules: ["c 1:3 mr", "a *:* rwm"]
want:
  - "web.cgroupRules[0]: web allows devices with the cgroup rule \"c 1:3 mr\"."
  - "web.cgroupRules[1]: web allows devices with the cgroup rule \"a *:* rwm\"."
  - "web.devices[/dev/null]: web uses the device /dev/null/../kmsg."
  - "web.devices[/dev/xvda]: web uses the device /dev/sda."
