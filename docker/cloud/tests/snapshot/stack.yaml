Description: A TranDB cluster
Outputs:
  AdminToken:
    Value: {Ref: SharedAdminTokenBA6788DA}
  AlarmTopic:
    Value: {Ref: AlarmsTopic3A2DFEBA}
  BackupBucket:
    Value: {Ref: SharedBackups04FD67D0}
  Endpoint: {Value: 'http://db.trandb.internal:8080'}
  HostedZone:
    Value:
      Fn::GetAtt: [NetworkDomain2529BCAA, HostedZoneId]
  LogGroup:
    Value: {Ref: SharedLogsBEDC897C}
  Subnets:
    Value:
      Fn::Join:
      - ','
      - - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
        - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
        - {Ref: NetworkVpcPrivateSubnet3Subnet8ABFAF5C}
  Vpc:
    Value: {Ref: NetworkVpc7FB7348F}
Parameters:
  BootstrapVersion: {Default: /cdk-bootstrap/hnb659fds/version, Description: 'Version of the CDK Bootstrap resources in this
      environment, automatically retrieved from SSM Parameter Store. [cdk:skip]', Type: 'AWS::SSM::Parameter::Value<String>'}
  SsmParameterValueawsserviceecsoptimizedamiamazonlinux2023recommendedimageidC96584B6F00A464EAD1953AFF4B05118Parameter: {
    Default: /aws/service/ecs/optimized-ami/amazon-linux-2023/recommended/image_id, Type: 'AWS::SSM::Parameter::Value<AWS::EC2::Image::Id>'}
Resources:
  Ami:
    DeletionPolicy: Delete
    Properties:
      Latest: {Ref: SsmParameterValueawsserviceecsoptimizedamiamazonlinux2023recommendedimageidC96584B6F00A464EAD1953AFF4B05118Parameter}
      ServiceTimeout: '960'
      ServiceToken:
        Fn::GetAtt: [RolloutFunctionCFD0C0C1, Arn]
    Type: Custom::Ami
    UpdateReplacePolicy: Delete
  Fixed:
    DeletionPolicy: Delete
    Properties:
      Enforces: '{"admin-token": "insecure", "peer-secret": "allow_plain_peers"}'
      ServiceTimeout: '960'
      ServiceToken:
        Fn::GetAtt: [RolloutFunctionCFD0C0C1, Arn]
      Settings: {architecture: '"x86_64"', cidr: '"10.80.0.0/20"', shards: '0', subnets: '[]', vpc: '""', zones: '[]'}
    Type: Custom::Fixed
    UpdateReplacePolicy: Delete
  Members:
    DeletionPolicy: Delete
    DependsOn: [DrainFunction7700C3D3, DrainRoleDefaultPolicyC0383B6C, DrainRole84F5BDEB, DrainRuleAllowEventRuletrandbDrainFunction8E47ABD8A2A756DC,
      DrainRule6FF52159, NetworkBalancerClientsC72339A5, NetworkBalancerAE9DADAC, NetworkDomainDbAliasF43A2532, NetworkDomainDbBDB7B3DC,
      NetworkDomain2529BCAA, NetworkEndpointsF8B8492F, NetworkEntrance0AD99072, NetworkEntrancetotrandbNetworkNodes1103E0C080805F10431C,
      NetworkHosts08312853, NetworkHoststotrandbNetworkNodes1103E0C080803C7C00D9, NetworkNodesfromtrandbNetworkEntranceAE74A81D8080164926E9,
      NetworkNodesfromtrandbNetworkHosts5CE83A18808023F58D33, NetworkNodesfromtrandbNetworkNodes1103E0C08080BB127334, NetworkNodesfromtrandbNetworkNodes1103E0C08081DD93CDC4,
      NetworkNodes23796194, NetworkNodestotrandbNetworkNodes1103E0C08080CAB5106F, NetworkNodestotrandbNetworkNodes1103E0C08081574D6E6E,
      NetworkRejectedTrafficA7BA3A24, NetworkTargets34DB9DD1, NetworkVpcec2C982D600, NetworkVpcecrapi5EC3DC2A, NetworkVpcecrdkr3347D525,
      NetworkVpcecsagent3D0C7285, NetworkVpcecstelemetry40E529DF, NetworkVpcecsE20E91D9, NetworkVpcFlowLog9B71FB8D, NetworkVpcFlowLogIAMRoleDefaultPolicy65C62FE2,
      NetworkVpcFlowLogIAMRole654CF7A1, NetworkVpclogs6A3C3398, NetworkVpcmonitoring79B72F60, NetworkVpcPrivateSubnet1RouteTable7D7AA3CD,
      NetworkVpcPrivateSubnet1RouteTableAssociation327CA62F, NetworkVpcPrivateSubnet1Subnet6DD86AE6, NetworkVpcPrivateSubnet2RouteTableC48862D1,
      NetworkVpcPrivateSubnet2RouteTableAssociation89A2F1E8, NetworkVpcPrivateSubnet2Subnet1BDBE877, NetworkVpcPrivateSubnet3RouteTable7FC52A8D,
      NetworkVpcPrivateSubnet3RouteTableAssociation616B0E34, NetworkVpcPrivateSubnet3Subnet8ABFAF5C, NetworkVpc7FB7348F, NetworkVpcs3950B4C5B,
      NetworkVpcsecretsmanagerCABAD4C6, NetworkVpcssm0C8B68EE, NetworkVpcssmmessages20D9FC5A]
    Properties:
      Host: n1.trandb.internal
      Names: [n1, n2, n3]
      Replicas: '3'
      ServiceTimeout: '960'
      ServiceToken:
        Fn::GetAtt: [RolloutFunctionCFD0C0C1, Arn]
    Type: Custom::Members
    UpdateReplacePolicy: Delete
  RolloutCommand0BBDCB56:
    Properties:
      Content:
        description: Runs the trandb command for a deployment.
        mainSteps:
        - action: aws:runShellScript
          inputs:
            runCommand: ['/usr/bin/trandb {{ arguments }}']
            timeoutSeconds: '120'
          name: trandb
        parameters:
          arguments: {allowedPattern: '^(status|cluster replicas [3579] --yes --wait 1m|cluster shrink --wait 1m --keep [n0-9,]+|cluster
              reshard [0-9]+( --partition=''[*,A-Za-z0-9/:#_.=@-]+'')? --(detach|wait 1m))$', type: String}
        schemaVersion: '2.2'
      DocumentType: Command
    Type: AWS::SSM::Document
  RolloutFunctionCFD0C0C1:
    DependsOn: [RolloutRoleDefaultPolicy80E0211A, RolloutRole81FEF9BF]
    Properties:
      Code:
        S3Bucket: {'Fn::Sub': 'cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}'}
        S3Key: HASH.zip
      Environment:
        Variables:
          CLUSTER: {Ref: SharedCluster6C835190}
          DOCUMENT: {Ref: RolloutCommand0BBDCB56}
          TAG: trandb.node
      Handler: steps.handle
      LoggingConfig:
        LogGroup: {Ref: SharedLogsBEDC897C}
      MemorySize: 256
      Role:
        Fn::GetAtt: [RolloutRole81FEF9BF, Arn]
      Runtime: python3.14
      Timeout: 900
    Type: AWS::Lambda::Function
  RolloutRole81FEF9BF:
    Properties:
      AssumeRolePolicyDocument:
        Statement:
        - Action: sts:AssumeRole
          Effect: Allow
          Principal: {Service: lambda.amazonaws.com}
        Version: '2012-10-17'
    Type: AWS::IAM::Role
  RolloutRoleDefaultPolicy80E0211A:
    Properties:
      PolicyDocument:
        Statement:
        - Action: ['ec2:DescribeInstances', 'ssm:GetCommandInvocation']
          Effect: Allow
          Resource: '*'
        - Action: ecs:ListContainerInstances
          Effect: Allow
          Resource:
            Fn::GetAtt: [SharedCluster6C835190, Arn]
        - Action: ssm:SendCommand
          Effect: Allow
          Resource:
            Fn::Join:
            - ''
            - - 'arn:'
              - {Ref: 'AWS::Partition'}
              - ':ssm:'
              - {Ref: 'AWS::Region'}
              - ':'
              - {Ref: 'AWS::AccountId'}
              - :document/
              - {Ref: RolloutCommand0BBDCB56}
        - Action: ssm:SendCommand
          Condition:
            StringLike: {'ssm:resourceTag/trandb.node': '*.trandb.internal'}
          Effect: Allow
          Resource:
            Fn::Join:
            - ''
            - - 'arn:'
              - {Ref: 'AWS::Partition'}
              - ':ec2:'
              - {Ref: 'AWS::Region'}
              - ':'
              - {Ref: 'AWS::AccountId'}
              - :instance/*
        - Action: ['cloudformation:DescribeStacks', 'cloudformation:UpdateTerminationProtection']
          Effect: Allow
          Resource: {Ref: 'AWS::StackId'}
        - Action: ['logs:CreateLogStream', 'logs:PutLogEvents']
          Effect: Allow
          Resource:
            Fn::GetAtt: [SharedLogsBEDC897C, Arn]
        Version: '2012-10-17'
      PolicyName: RolloutRoleDefaultPolicy80E0211A
      Roles:
      - {Ref: RolloutRole81FEF9BF}
    Type: AWS::IAM::Policy
  Shards:
    DeletionPolicy: Delete
    DependsOn: [n3Ready233C4C64]
    Properties:
      Fixed: {Ref: Fixed}
      Host: n1.trandb.internal
      ServiceTimeout: '960'
      ServiceToken:
        Fn::GetAtt: [RolloutFunctionCFD0C0C1, Arn]
      Shards: '0'
    Type: Custom::Shards
    UpdateReplacePolicy: Delete
  SharedAdminTokenBA6788DA:
    DeletionPolicy: Delete
    Properties:
      GenerateSecretString: {ExcludePunctuation: true, PasswordLength: 43}
    Type: AWS::SecretsManager::Secret
    UpdateReplacePolicy: Delete
  SharedBackups04FD67D0:
    DeletionPolicy: RetainExceptOnCreate
    Properties:
      BucketEncryption:
        ServerSideEncryptionConfiguration:
        - ServerSideEncryptionByDefault: {SSEAlgorithm: AES256}
      LifecycleConfiguration:
        Rules:
        - AbortIncompleteMultipartUpload: {DaysAfterInitiation: 1}
          ExpiredObjectDeleteMarker: true
          NoncurrentVersionExpiration: {NoncurrentDays: 7}
          Status: Enabled
      PublicAccessBlockConfiguration: {BlockPublicAcls: true, BlockPublicPolicy: true, IgnorePublicAcls: true, RestrictPublicBuckets: true}
      VersioningConfiguration: {Status: Enabled}
    Type: AWS::S3::Bucket
    UpdateReplacePolicy: Retain
  SharedBackupsPolicyEA409E6A:
    Properties:
      Bucket: {Ref: SharedBackups04FD67D0}
      PolicyDocument:
        Statement:
        - Action: s3:*
          Condition:
            Bool: {'aws:SecureTransport': 'false'}
          Effect: Deny
          Principal: {AWS: '*'}
          Resource:
          - Fn::GetAtt: [SharedBackups04FD67D0, Arn]
          - Fn::Join:
            - ''
            - - Fn::GetAtt: [SharedBackups04FD67D0, Arn]
              - /*
        Version: '2012-10-17'
    Type: AWS::S3::BucketPolicy
  SharedCluster6C835190: {Type: 'AWS::ECS::Cluster'}
  SharedExecutionRoleD3813842:
    Properties:
      AssumeRolePolicyDocument:
        Statement:
        - Action: sts:AssumeRole
          Effect: Allow
          Principal: {Service: ecs-tasks.amazonaws.com}
        Version: '2012-10-17'
    Type: AWS::IAM::Role
  SharedExecutionRoleDefaultPolicy3227CB0E:
    Properties:
      PolicyDocument:
        Statement:
        - Action: ['ecr:BatchCheckLayerAvailability', 'ecr:GetDownloadUrlForLayer', 'ecr:BatchGetImage']
          Effect: Allow
          Resource:
            Fn::Join:
            - ''
            - - 'arn:'
              - {Ref: 'AWS::Partition'}
              - ':ecr:'
              - {Ref: 'AWS::Region'}
              - ':'
              - {Ref: 'AWS::AccountId'}
              - :repository/
              - {'Fn::Sub': 'cdk-hnb659fds-container-assets-${AWS::AccountId}-${AWS::Region}'}
        - {Action: 'ecr:GetAuthorizationToken', Effect: Allow, Resource: '*'}
        - Action: ['logs:CreateLogStream', 'logs:PutLogEvents']
          Effect: Allow
          Resource:
            Fn::GetAtt: [SharedLogsBEDC897C, Arn]
        Version: '2012-10-17'
      PolicyName: SharedExecutionRoleDefaultPolicy3227CB0E
      Roles:
      - {Ref: SharedExecutionRoleD3813842}
    Type: AWS::IAM::Policy
  SharedLogsBEDC897C:
    DeletionPolicy: Retain
    Properties: {RetentionInDays: 30}
    Type: AWS::Logs::LogGroup
    UpdateReplacePolicy: Retain
  SharedPeerSecretF1CF64C5:
    DeletionPolicy: Delete
    Properties:
      GenerateSecretString: {ExcludePunctuation: true, PasswordLength: 43}
    Type: AWS::SecretsManager::Secret
    UpdateReplacePolicy: Delete
  SharedTaskRole0258A34E:
    Properties:
      AssumeRolePolicyDocument:
        Statement:
        - Action: sts:AssumeRole
          Effect: Allow
          Principal: {Service: ecs-tasks.amazonaws.com}
        Version: '2012-10-17'
    Type: AWS::IAM::Role
Rules:
  CheckBootstrapVersion:
    Assertions:
    - Assert:
        Fn::Not:
        - Fn::Contains:
          - ['1', '2', '3', '4', '5']
          - {Ref: BootstrapVersion}
      AssertDescription: CDK bootstrap stack version 6 required. Please run 'cdk bootstrap' with a recent version of the CDK
        CLI.
