# Server for other machines, for Docker Compose: change the name and the e-mail address.
#
#     docker load -i dist/filegrid-0.7.0-dev-image-amd64.tar
#     docker compose -f packaging/compose.yaml up -d
#     docker compose -f packaging/compose.yaml exec filegrid filegridctl account create anna --access RW
services:
  filegrid:
    image: filegrid:0.7.0-dev
    restart: unless-stopped
    # Longer than drain_s, so that transfers can finish.
    stop_grace_period: 60s
    environment:
      FILEGRID_EXTERNAL_URL: https://files.example.com
      FILEGRID_ACME_NAMES: files.example.com
      FILEGRID_ACME_EMAIL: you@example.com
      FILEGRID_FTP_TLS: required
      # Clients of FTP must reach the host instead of the container.
      FILEGRID_FTP_PUBLIC_ADDRESSES: 0.0.0.0/0=files.example.com
      # Connection details must show the ports of the host, as listed below.
      FILEGRID_FTP_PUBLIC_PORT: "21"
      FILEGRID_FTPS_PUBLIC_PORT: "990"
      FILEGRID_SFTP_PUBLIC_PORT: "2222"
    ports:
      - "443:8443"
      - "21:2121"
      - "990:2990"
      - "2222:2222"
      - "61000-61099:61000-61099"
    volumes:
      - data:/data
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
volumes:
  data:
