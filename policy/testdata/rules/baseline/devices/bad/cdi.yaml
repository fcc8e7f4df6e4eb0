container: {cdiDevices: [nvidia.com/gpu=all]}
want:
  - "web.cdiDevices: web uses the device nvidia.com/gpu=all."
