#cloud-config
#
# A backend of the case `rollout`. Its service logs its downtime in a folder that all backends share.

write_files:
  - path: /opt/bin/web
    permissions: "0755"
    content: |
      #!/usr/bin/python3
      import http.server, os, signal, socket, time

      def log(event):
          with open("/shared/downtime", "a") as file:
              file.write(f"{socket.gethostname()} {event}\n")

      def stop(*_):
          log("down")
          os._exit(0)

      class Page(http.server.BaseHTTPRequestHandler):
          def do_GET(self):
              self.send_response(200)
              self.end_headers()
              self.wfile.write(f"{socket.gethostname()} {os.environ['RELEASE']}\n".encode())

      # A start takes as long as the test wants.
      while os.path.exists("/shared/hold"):
          time.sleep(0.1)
      server = http.server.socketserver.ThreadingTCPServer
      server.allow_reuse_address = True
      server = server(("", int(os.environ["PORT"])), Page)
      signal.signal(signal.SIGTERM, stop)
      log("up")
      socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
      server.serve_forever()

coreos:
  etcd:
    name: $hostname
    proxy: "on"
    peers: [10.0.0.1:4001, 10.0.0.2:4001, 10.0.0.3:4001]
    join-token: "@TOKEN@"
  announce:
    - {unit: web.service, value: "$private_ipv4:8080", ttl: 30}
  exec-watch:
    - name: app
      key: /config/app
      templates:
        - dest: /etc/app.conf
          inline: |
            PORT={{ get('/config/app/port', 8080) }}
            RELEASE={{ get('/config/app/release', 'first') }}
      command: systemctl restart web
      verify: curl -fs localhost:8080/
      on-failure: rollback
      rollout: {at-once: 1}
  units:
    - name: etcd.service
      command: start
    - name: web.service
      content: |
        [Unit]
        StartLimitIntervalSec=0

        [Service]
        Type=notify
        EnvironmentFile=/etc/app.conf
        ExecStart=/opt/bin/web
        TimeoutStartSec=infinity
